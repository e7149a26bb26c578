package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	"quorate/testkit"
)

// tenEntries returns a directory whose log has three members in entry 1 and a partition in each of entries 2 to 10, all of term 2. Spoil sees each before it is stored.
func tenEntries(t *testing.T, kind string, spoil func(*raft.Log)) *Stored {
	t.Helper()
	var logs []*raft.Log
	for index := uint64(1); index <= 10; index++ {
		id := fmt.Sprint("p", index)
		c := &logv1.Command{RequestId: id, Body: &logv1.Command_CreatePartitions{CreatePartitions: &logv1.CreatePartitions{Ids: []string{id}, Placement: "a"}}}
		if index == 1 {
			c.Body = &logv1.Command_SyncMembers{SyncMembers: &logv1.SyncMembers{Members: []*logv1.SyncMembers_Member{
				{Id: "m1", RaftAddress: "m1:1", Voter: true}, {Id: "m2", RaftAddress: "m2:1", Voter: true}, {Id: "m3", RaftAddress: "m3:1", Voter: true},
			}}}
		}
		data, err := proto.Marshal(&logv1.Entry{Term: 2, Commands: []*logv1.Command{c, {Body: &logv1.Command_OpenTerm{OpenTerm: &logv1.OpenTerm{Term: 2, Leader: "m2"}}}}})
		l := &raft.Log{Index: index, Term: 2, Data: data}
		noError(t, errors.Join(err, seal(l)))
		if spoil != nil {
			spoil(l)
		}
		logs = append(logs, l)
	}
	dir := filepath.Join(t.TempDir(), "raft")
	storage, err := openStorage(dir, kind, testLogger())
	noError(t, err)
	noError(t, errors.Join(storage.Log.StoreLogs(logs), storage.Close()))
	return storedAt(t, dir)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func storedAt(t *testing.T, dir string) *Stored {
	t.Helper()
	s, err := OpenStored(dir)
	noError(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

// replayedTo replays such a directory, and demands that it gets to an entry.
func replayedTo(t *testing.T, s *Stored, upTo, want uint64) *fsm.State {
	t.Helper()
	r, err := s.Replay(t.Context(), upTo, func(_, _ uint64) {})
	noError(t, err)
	if partitions, _ := r.State.PartitionCount(); r.Index != want || partitions != int(want)-1 {
		t.Fatalf("%d partitions up to entry %d, want entry %d", partitions, r.Index, want)
	}
	return r.State
}

func unreadableAt(t *testing.T, s *Stored, want uint64) {
	t.Helper()
	var unreadable *UnreadableEntry
	if _, err := s.Replay(t.Context(), 0, func(_, _ uint64) {}); !errors.As(err, &unreadable) || unreadable.Index != want {
		t.Fatalf("got %v, want entry %d named", err, want)
	}
}

// storeSnapshotAt adds a snapshot and returns its file.
func storeSnapshotAt(t *testing.T, s *Stored, index, term uint64) string {
	t.Helper()
	state := replayedTo(t, s, index, index)
	sink, err := s.storage.Snapshots.Create(raft.SnapshotVersionMax, index, term, raft.Configuration{}, 1, nil)
	noError(t, err)
	_, err = state.WriteTo(sink)
	noError(t, errors.Join(err, sink.Close()))
	return filepath.Join(s.dir, "snapshots", sink.ID(), "state.bin")
}

func TestReplayNamesADamagedEntry(t *testing.T) {
	s := tenEntries(t, LogStoreBolt, func(l *raft.Log) {
		if l.Index == 7 {
			l.Term = 1
		}
	})
	unreadableAt(t, s, 7)
	replayedTo(t, s, 6, 6)
}

func TestReplayPassesOverADamagedSnapshotOnlyWithoutLoss(t *testing.T) {
	s := tenEntries(t, LogStoreBolt, nil)
	storeSnapshotAt(t, s, 4, 2)
	noError(t, os.Truncate(storeSnapshotAt(t, s, 8, 2), 20))
	noError(t, s.storage.Log.DeleteRange(1, 4))
	replayedTo(t, s, 0, 10)
	noError(t, s.storage.Log.DeleteRange(7, 10))
	unreadableAt(t, s, 7)
}

func TestReplayLeavesOutWhatASnapshotOfALaterTermOverruled(t *testing.T) {
	s := tenEntries(t, LogStoreBolt, nil)
	storeSnapshotAt(t, s, 4, 3)
	replayedTo(t, s, 0, 4)
}

func TestReplacedDirectoryLeadsAloneAndTheFormerIsKept(t *testing.T) {
	for _, kind := range []string{LogStoreBolt, LogStoreWAL} {
		t.Run(kind, func(t *testing.T) {
			s := tenEntries(t, kind, nil)
			transport, err := Listen("127.0.0.1:0", "", nil, testLogger())
			noError(t, err)
			next, err := replayedTo(t, s, 0, 10).Refound(fsm.Refounding{
				GroupID: NewGroupID(), Member: "m1", RaftAddress: transport.Advertised(), Bump: fsm.DefaultBump,
			})
			noError(t, err)
			former, err := s.Replace(next)
			noError(t, errors.Join(err, s.Close()))
			replayedTo(t, storedAt(t, former), 0, 10)

			n, err := Open(Config{
				ID: "m1", DataDir: s.dir, LogStore: kind, Transport: transport, Logger: testLogger(), FreeSpace: func() (uint64, error) { return 1 << 40, nil },
			})
			noError(t, err)
			defer n.Shutdown(context.Background())
			testkit.Eventually(t, "m1 has opened a term", func() bool { return n.Ready() == nil && n.Local().State.Leader() == "m1" })
			state := n.Local().State
			if partitions, _ := state.PartitionCount(); partitions != 9 || state.GroupID() != next.GroupID() || state.Term() <= 2 {
				t.Errorf("%d partitions in group %s, term %d", partitions, state.GroupID(), state.Term())
			}
			if _, err := OpenStored(s.dir); err == nil || !strings.Contains(err.Error(), "is in use") {
				t.Errorf("the directory of a member that runs: %v", err)
			}
		})
	}
}
