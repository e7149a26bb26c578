package node

import (
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"quorate/testkit"
)

// sealedEntries makes entries of a term with so many bytes each.
func sealedEntries(first, last, term uint64, size int) (logs []*raft.Log) {
	data := make([]byte, size)
	for i := first; i <= last; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: term, Data: data})
	}
	_ = sealAll(logs)
	return logs
}

// termsApplied is a state machine that tells the term of each entry.
type termsApplied struct {
	raft.FSM
	terms chan uint64
}

func (f termsApplied) Apply(l *raft.Log) any { f.terms <- l.Term; return nil }

// toFollower is a line to a real raft that only follows.
type toFollower struct {
	Transport
	line    *raft.InmemTransport
	applied chan uint64
	// before sees each plain request, and may lose it.
	before func(*raft.AppendEntriesRequest) error
}

func (f *toFollower) AppendEntries(id raft.ServerID, to raft.ServerAddress, a *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	if err := f.before(a); err != nil {
		return err
	}
	return f.line.AppendEntries(id, to, a, r)
}

func (f *toFollower) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	return f.line.AppendEntriesPipeline(id, to)
}

// leadFollower returns the transport of a leader whose follower m2 has these entries and answers heartbeats.
func leadFollower(t *testing.T, has []*raft.Log) (*raftTransport, *toFollower) {
	t.Helper()
	_, near := raft.NewInmemTransport("m1")
	_, far := raft.NewInmemTransport("m2")
	near.Connect("m2", far)
	f := &toFollower{line: near, applied: make(chan uint64, 1024), before: func(*raft.AppendEntriesRequest) error { return nil }}
	config, store := raft.DefaultConfig(), raft.NewInmemStore()
	config.LocalID, config.LogOutput = "m2", io.Discard
	store.StoreLogs(has)
	follower, err := raft.NewRaft(config, termsApplied{terms: f.applied}, store, store, raft.NewInmemSnapshotStore(), far)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { follower.Shutdown().Error() })
	p := &raftTransport{
		Transport: f, log: &asyncLog{LogStore: raft.NewInmemStore()}, heartbeats: &heartbeats{elapsed: NewSystemClock().Elapsed},
		handing: func(raft.ServerID) bool { return false },
	}
	p.leads = func(uint64, raft.ServerID) bool { p.beat("m2"); return true }
	return p, f
}

// committedRequest is a request of term 3 for all of a committed log but its first entries.
func committedRequest(log []*raft.Log, skip int) *raft.AppendEntriesRequest {
	a := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte("m1")},
		Term:      3, Entries: log[skip:], LeaderCommitIndex: uint64(len(log)),
	}
	if skip > 0 {
		a.PrevLogEntry, a.PrevLogTerm = log[skip-1].Index, log[skip-1].Term
	}
	return a
}

// TestPartsCommitNoStaleSuffix: the first part ends within what both have, and behind that the follower has entries of a deposed leader.
func TestPartsCommitNoStaleSuffix(t *testing.T) {
	for name, pipelined := range map[string]bool{"plain": false, "pipelined": true} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				shared := sealedEntries(1, 2, 1, firstPartBytes)
				p, f := leadFollower(t, slices.Concat(shared, sealedEntries(3, 4, 2, 1)))
				request := committedRequest(slices.Concat(shared, sealedEntries(3, 5, 3, firstPartBytes)), 0)
				var err error
				if pipelined {
					pipeline, _ := p.AppendEntriesPipeline("m2", "m2")
					defer pipeline.Close()
					_, err = pipeline.AppendEntries(request, new(raft.AppendEntriesResponse))
				} else {
					err = p.AppendEntries("m2", "m2", request, new(raft.AppendEntriesResponse))
				}
				synctest.Wait()
				var terms []uint64
				for len(f.applied) > 0 {
					terms = append(terms, <-f.applied)
				}
				if err != nil || !slices.Equal(terms, []uint64{1, 1, 3, 3, 3}) {
					t.Errorf("applied entries of the terms %v; %v", terms, err)
				}
			})
		})
	}
}

// TestPartsAreCountedOnlyIfAcknowledged: raft takes all entries that are left in its request for stored.
func TestPartsAreCountedOnlyIfAcknowledged(t *testing.T) {
	for losses, want := range map[int]int{1: 6, 2: 3} {
		testkit.Bubble(t, func(t *testing.T) {
			p, f := leadFollower(t, nil)
			left := losses
			f.before = func(a *raft.AppendEntriesRequest) error {
				if a.PrevLogEntry == 3 && left > 0 {
					left--
					return errors.New("connection reset")
				}
				return nil
			}
			request := committedRequest(sealedEntries(1, 6, 3, maxPartBytes), 0)
			var resp raft.AppendEntriesResponse
			err := p.AppendEntries("m2", "m2", request, &resp)
			synctest.Wait()
			if err != nil || !resp.Success || len(request.Entries) != want || len(f.applied) != want {
				t.Errorf("%d losses: raft counts %d entries, the follower has %d, want %d; %v", losses, len(request.Entries), len(f.applied), want, err)
			}
		})
	}
}

func TestPartsThatAreRefusedFindTheMatch(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		shared := sealedEntries(1, 5, 1, 1)
		p, _ := leadFollower(t, slices.Concat(shared, sealedEntries(6, 20, 2, 1)))
		log := slices.Concat(shared, sealedEntries(6, 30, 3, firstPartBytes))
		p.log.LogStore.StoreLogs(log)
		var resp raft.AppendEntriesResponse
		if err := p.AppendEntries("m2", "m2", committedRequest(log, 20), &resp); err != nil || resp.Success || resp.LastLog != 5 {
			t.Errorf("%+v, %v", resp, err)
		}
	})
}

// TestPartsEndWithARefusedPipeline: like raft, the test takes no answers after a refusal, and there are more parts than fit in the pipeline.
func TestPartsEndWithARefusedPipeline(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		line := newTestLine(t, 1<<30)
		line.refuse.Store(true)
		p, _ := leadFollower(t, nil)
		p.Transport = &NetTransport{NetworkTransport: line.near, ids: map[raft.ServerAddress]string{}}
		pipeline, err := p.AppendEntriesPipeline("m2", "m2")
		if err != nil {
			t.Fatal(err)
		}
		defer pipeline.Close()
		go func() { <-pipeline.Consumer() }()
		hung := time.AfterFunc(time.Minute, func() { pipeline.Close() })
		_, err = pipeline.AppendEntries(committedRequest(sealedEntries(1, 500, 3, firstPartBytes), 0), new(raft.AppendEntriesResponse))
		if err == nil || !hung.Stop() {
			t.Errorf("the sender went on or hung: %v", err)
		}
	})
}

func TestPartsFollowTheLine(t *testing.T) {
	var sizes partSizes
	request := committedRequest(sealedEntries(1, 1024, 3, 5000), 0)
	for _, bytesPerSecond := range []int{1_250_000, 50_000, 125_000_000, 1000, 1_250_000} {
		for range 10 {
			part := partOf(request, 0, sizes.of("m2"))
			sizes.learn("m2", part, time.Duration(sizeOf(part.Entries...))*time.Second/time.Duration(bytesPerSecond), nil)
		}
		if got, want := sizes.of("m2"), min(max(bytesPerSecond, minPartBytes), maxPartBytes); got < want*9/10 || got > want*11/10 {
			t.Errorf("%d bytes a second: parts of %d", bytesPerSecond, got)
		}
	}
}

func TestRetentionIsBounded(t *testing.T) {
	mebibyte := sealedEntries(1, 1, 1, 1<<20)
	for name, c := range map[string]struct {
		then  func(r *retention, ended func(bool))
		first uint64
	}{
		"under way":   {func(*retention, func(bool)) { time.Sleep(time.Hour) }, 10},
		"installed":   {func(_ *retention, ended func(bool)) { ended(true) }, 10},
		"failed":      {func(_ *retention, ended func(bool)) { ended(false) }, 51},
		"went away":   {func(_ *retention, ended func(bool)) { ended(true); time.Sleep(retainFor) }, 51},
		"too slow":    {func(r *retention, _ func(bool)) { r.wrote(slices.Repeat(mebibyte, maxLagBytes>>20)) }, 51},
		"little room": {func(r *retention, _ func(bool)) { r.wrote(mebibyte); r.fit(1 << 19) }, 51},
	} {
		testkit.Bubble(t, func(t *testing.T) {
			log := &asyncLog{LogStore: raft.NewInmemStore()}
			log.LogStore.StoreLogs(sealedEntries(1, 100, 1, 1))
			c.then(&log.retained, log.retained.sendingSnapshot("m2", 10))
			// The end of a log is cut off whoever needs it.
			err := errors.Join(log.DeleteRange(1, 50), log.DeleteRange(91, 100))
			if first, last, _ := boundsOf(log); err != nil || first != c.first || last != 90 {
				t.Errorf("%s: entries %d to %d are left, want %d to 90; %v", name, first, last, c.first, err)
			}
		})
	}
}

// TestRetentionWaitsForTheAnswer: raft sends again what a pipeline was given and the member did not take.
func TestRetentionWaitsForTheAnswer(t *testing.T) {
	log := sealedEntries(1, 5, 3, firstPartBytes)
	for name, c := range map[string]struct {
		has       int
		deletable uint64
	}{"taken": {2, 4}, "not taken": {1, 1}} {
		testkit.Bubble(t, func(t *testing.T) {
			p, _ := leadFollower(t, log[:c.has])
			pipeline, _ := p.AppendEntriesPipeline("m2", "m2")
			defer pipeline.Close()
			go func() {
				for range len(log) {
					select {
					case <-pipeline.Consumer():
					case <-t.Context().Done():
					}
				}
			}()
			_, err := pipeline.AppendEntries(committedRequest(log, 2), new(raft.AppendEntriesResponse))
			synctest.Wait()
			if got := p.log.retained.deletable(1, 5); got != c.deletable {
				t.Errorf("%s: entries up to %d may go, want %d; %v", name, got, c.deletable, err)
			}
		})
	}
}
