package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Leadership is one term of this member as the leader, from the moment at which its OpenTerm was
// applied here. What a duty knows under one leadership says nothing under the next.
type Leadership struct {
	n    *Node
	term uint64
	// base is cluster time as it stood when the term was opened, and start the clock's reading then.
	base, start time.Duration
	ctx         context.Context
	// published is closed once proposals and reads find this leadership.
	published chan struct{}
}

// Term returns the Raft term.
func (l *Leadership) Term() uint64 { return l.term }

// Context ends with the leadership.
func (l *Leadership) Context() context.Context { return l.ctx }

// Opened returns the reading of Config.Clock at which the term was opened: whatever an earlier
// leader granted began before.
func (l *Leadership) Opened() time.Duration { return l.start }

// Heard returns the reading of Config.Clock at which a member last answered a heartbeat; false means
// that it has not since the term was opened. The leader always hears itself.
func (l *Leadership) Heard(id string) (time.Duration, bool) {
	if id == l.n.cfg.ID {
		return l.n.cfg.Clock.Elapsed(), true
	}
	at, ever := l.n.heartbeats.lastBeat(raft.ServerID(id))
	return at, ever && at >= l.start
}

// now is the leader's reading of cluster time.
func (l *Leadership) now() time.Duration { return l.base + l.n.cfg.Clock.Elapsed() - l.start }

// Go runs work in the background once the leadership is in force. The work has to end with
// Context; Shutdown waits for it.
func (l *Leadership) Go(work func()) {
	l.n.background.Go(func() {
		<-l.published
		work()
	})
}

// State returns the newest applied state, and a channel that is closed when there is a newer one.
func (l *Leadership) State() (*fsm.State, <-chan struct{}) {
	a := l.n.machine.latest.Load()
	return a.state, a.next
}

// Confirm has a majority confirm this very leadership, by questions that are sent after the call
// began. It returns a revision that covers all that was acknowledged before; State and EventsSince
// have reached it.
func (l *Leadership) Confirm(ctx context.Context, op string) (revision uint64, err error) {
	if revision, err = l.n.reads.join(ctx); err != nil {
		return 0, err
	}
	if l.n.leadership.Load() != l {
		// It may have been a later leadership of this member that was confirmed.
		return 0, &Error{Op: op, Kind: NotLeader}
	}
	if err := l.n.machine.events.reach(ctx, revision); err != nil {
		return 0, &Error{Op: op, Kind: Deadline, Err: err}
	}
	return revision, nil
}

// EventsSince visits the events after a revision, and returns the revision up to which that is all.
// It is not complete, and visits none, where the history does not reach back so far.
func (l *Leadership) EventsSince(revision uint64, visit func(*quoratev1.Event)) (upTo uint64, complete bool) {
	return l.n.machine.events.since(revision, visit)
}

// runLeadership starts and stops the leader's duties as raft tells. It never blocks for long, since raft waits on a full channel.
func (n *Node) runLeadership() {
	end, ended := func() {}, make(chan struct{})
	close(ended)
	defer func() {
		end()
		<-ended
	}()
	for {
		select {
		case leads := <-n.notify:
			end()
			n.leadership.Store(nil)
			n.led.Wake()
			if !leads {
				last := n.raft.LastContact()
				n.deposed.Store(&last)
				continue
			}
			// Its contact as a follower is not forgotten: a change of leader alone moves no level, not even if the term is never opened.
			if age := n.QuorumContact(); age < NeverHeard {
				n.confirm(time.Now().Add(-age))
			}
			ctx, cancel := context.WithCancel(n.ctx)
			before, done := ended, make(chan struct{})
			end, ended = cancel, done
			n.background.Go(func() {
				defer close(done)
				<-before
				n.lead(ctx, n.raft.CurrentTerm())
			})
		case <-n.stopped:
			return
		}
	}
}

// runObserver wakes who waits for a leader when raft learns of one. A lost observation costs retryPause.
func (n *Node) runObserver() {
	for {
		select {
		case <-n.observed:
			n.led.Wake()
		case <-n.stopped:
			return
		}
	}
}

// lead opens the term and then does the leader's duties until ctx ends.
func (n *Node) lead(ctx context.Context, term uint64) {
	if !n.hasData() {
		n.fail(errLeadsBehind)
		return
	}
	if n.Diverged() && n.otherVoters() > 0 {
		// Raft doesn't know, and may elect it: it must not serve.
		if err := n.handOver(ctx, ""); err == nil {
			return
		}
	}
	s, err := n.openTerm(ctx, term)
	if err != nil {
		// Raft tells of every change: either the leadership is already lost, or the store failed and the process stops.
		n.logger.Info("term not opened", "term", term, "error", err)
		return
	}
	// Duties begin before anybody can see the leadership, so that whoever asks it finds them.
	for _, begin := range n.cfg.Duties {
		begin(s)
	}
	n.leadership.Store(s)
	close(s.published)
	n.counts.leaderships.Add(1)
	if ctx.Err() != nil {
		// Raft told otherwise meanwhile. runLeadership cleared the leadership before it ended ctx or will find it cleared here.
		n.leadership.CompareAndSwap(s, nil)
		return
	}
	n.led.Wake()
	n.logger.Info("leading", "term", term, "cluster_time", s.base)
	var duties sync.WaitGroup
	for _, keep := range []func(*Leadership){n.keepConfirmed, n.keepMembers, n.keepTime, n.keepDigests} {
		duties.Go(func() { keep(s) })
	}
	duties.Wait()
}

// openTerm commits the first command of the term: the state machine never sees raft's no-op, and a read index of this term needs an entry that it has
// seen. The entry's stamp is what the state machine has already, since nobody knows how much time passed between the leaders.
func (n *Node) openTerm(ctx context.Context, term uint64) (*Leadership, error) {
	now := n.machine.latest.Load().state.Now()
	data, err := proto.Marshal(&logv1.Entry{Clock: uint64(now), Term: term, Commands: []*logv1.Command{{
		Body: &logv1.Command_OpenTerm{OpenTerm: &logv1.OpenTerm{Term: term, Leader: n.cfg.ID}},
	}}})
	if err != nil {
		return nil, err
	}
	// It takes a slot like any entry, so that Shutdown waits for it: a future that is open when raft stops never ends.
	select {
	case n.proposer.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var asked time.Time
	var future raft.ApplyFuture
	done := make(chan error, 1)
	n.background.Go(func() {
		done <- n.insist(ctx, func() error {
			asked = time.Now()
			future = n.raft.Apply(data, n.cfg.Timing.RPC)
			return future.Error()
		})
		<-n.proposer.slots
	})
	select {
	case err := <-done:
		if err != nil {
			return nil, err
		}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	result, ok := future.Response().(*entryResult)
	if !ok {
		return nil, fmt.Errorf("%v", future.Response())
	}
	if result.term != term {
		return nil, fmt.Errorf("committed in term %d", result.term)
	}
	// A majority has stored the entry, so it followed this leader after asked.
	n.confirm(asked)
	// The state is read before the clock, so that the base is never newer than its moment.
	base := n.machine.latest.Load().state.Now()
	start := n.cfg.Clock.Elapsed()
	return &Leadership{n: n, term: term, base: base, start: start, ctx: ctx, published: make(chan struct{})}, nil
}

// insist tries for as long as raft refuses for a hand-over of a former term that is not over yet: it may be waiting for an answer. One that takes longer waits for a
// replication that has ended with that term, and goes on for as long as the process: nobody could lead here, so the process has to end.
func (n *Node) insist(ctx context.Context, try func() error) error {
	limit := n.cfg.Clock.Elapsed() + n.cfg.Timing.Election + 2*n.cfg.Timing.RPC
	for {
		err := try()
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return err
		}
		n.handsOver("")
		if n.cfg.Clock.Elapsed() >= limit {
			err := &Error{Op: "lead", Kind: NotReady, Err: err}
			n.fail(err)
			return err
		}
		if !n.pause(ctx, retryPause) {
			return ctx.Err()
		}
	}
}

func (n *Node) pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// voters are the members that have a vote in raft's latest configuration.
func (n *Node) voters() (ids []raft.ServerID) {
	for _, s := range n.servers() {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// otherVoters counts the voters besides this member.
func (n *Node) otherVoters() int {
	count := 0
	for _, id := range n.voters() {
		if string(id) != n.cfg.ID {
			count++
		}
	}
	return count
}
