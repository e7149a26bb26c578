package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
)

const (
	// tickInterval is how often the leader moves cluster time on while something waits for it and no command flows.
	tickInterval = time.Second
	// dutyPause is the least time between two looks at what a busy state machine waits for.
	dutyPause = 50 * time.Millisecond
	// dutyTimeout bounds one command of the leader's own.
	dutyTimeout = 5 * time.Second
)

// Duty begins work that the leader does. It is called for each leadership before anybody else sees
// that, and must not block: what goes on runs by Leadership.Go.
type Duty func(*Leadership)

// ProposeOwn commits a command of the group's own, and reports whether it was accepted. Such
// commands are idempotent and come again, so a failure is only logged.
func (l *Leadership) ProposeOwn(cmd *logv1.Command) bool { return l.n.own(l.ctx, cmd) }

// own commits a command of the group's own.
func (n *Node) own(ctx context.Context, cmd *logv1.Command) bool {
	ctx, cancel := context.WithTimeout(ctx, dutyTimeout)
	defer cancel()
	outcome, err := n.proposeHere(ctx, n.dated(cmd))
	if err == nil {
		if r := fsm.RefusalOf(outcome); r != nil {
			err = r
		}
	}
	if err != nil && ctx.Err() == nil {
		n.logger.Warn("leader command failed", "command", fmt.Sprintf("%T", cmd.GetBody()), "error", err)
	}
	return err == nil
}

// Every calls work at an interval until the leadership ends.
func (l *Leadership) Every(interval time.Duration, work func()) {
	every := time.NewTicker(interval)
	defer every.Stop()
	for {
		select {
		case <-every.C:
			work()
		case <-l.ctx.Done():
			return
		}
	}
}

// keepConfirmed has the leadership confirmed when no reads do it, so that QuorumContact tells a deposed or paused leader from a real one.
func (n *Node) keepConfirmed(l *Leadership) {
	confirm := func() {
		if n.confirmedAge() >= n.confirmInterval()/2 {
			// An error is no news: the age says it.
			_, _ = n.reads.join(l.ctx)
		}
	}
	confirm()
	l.Every(n.confirmInterval(), confirm)
}

// keepDigests compares the members' digests.
func (n *Node) keepDigests(l *Leadership) {
	l.Every(n.cfg.Limits.DigestInterval, func() { n.compareDigests(l.ctx) })
}

// keepMembers brings the group's id and raft's configuration into the state. The id comes first:
// only a group that has one lists who was removed.
func (n *Node) keepMembers(l *Leadership) {
	again := time.NewTicker(tickInterval)
	defer again.Stop()
	for {
		n.setGroupID(l.ctx)
		n.syncMembers(l.ctx)
		select {
		case <-n.machine.configured:
		case <-again.C:
		case <-l.ctx.Done():
			return
		}
	}
}

// keepTime sends a pulse when a deadline of the state is due, and ticks while one waits.
func (n *Node) keepTime(l *Leadership) {
	tick := time.NewTicker(tickInterval)
	defer tick.Stop()
	due := time.NewTimer(0)
	defer due.Stop()
	for {
		state, changed := l.State()
		deadline, waiting := state.NextDeadline()
		switch wait := deadline - l.now(); {
		case !waiting:
			due.Stop()
		case wait <= 0:
			l.ProposeOwn(&logv1.Command{Body: &logv1.Command_Pulse{Pulse: &logv1.Pulse{}}})
			due.Reset(dutyPause)
			changed = nil
		default:
			due.Reset(min(wait, tickInterval))
		}
		select {
		case <-l.ctx.Done():
			return
		case <-due.C:
		case <-changed:
			// A command may bring an earlier deadline; look again after a pause, not at each batch.
			if !n.pause(l.ctx, dutyPause) {
				return
			}
		case <-tick.C:
			n.tick(l.ctx)
		}
	}
}

// tick moves cluster time on if something waits for it and nothing else did within the last interval.
func (n *Node) tick(ctx context.Context) {
	if _, ok := n.machine.latest.Load().state.NextDeadline(); !ok {
		return
	}
	if n.cfg.Clock.Elapsed()-time.Duration(n.dispatched.Load()) < tickInterval-dutyPause {
		return
	}
	n.own(ctx, tickCommand())
}

func tickCommand() *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_Tick{Tick: &logv1.Tick{}}}
}

// syncMembers makes the replicated member list equal to raft's configuration.
func (n *Node) syncMembers(ctx context.Context) {
	n.syncing <- struct{}{}
	defer func() { <-n.syncing }()
	state := n.machine.latest.Load().state
	want := &logv1.SyncMembers{}
	equal := true
	for _, s := range n.servers() {
		m := &logv1.SyncMembers_Member{Id: string(s.ID), RaftAddress: string(s.Address), Voter: s.Suffrage == raft.Voter}
		want.Members = append(want.Members, m)
		have, ok := state.Member(m.Id)
		equal = equal && ok && have.GetRaftAddress() == m.RaftAddress && have.GetVoter() == m.Voter
	}
	n.retainPeers()
	if equal && len(slices.DeleteFunc(state.Members(), fsm.Departed)) == len(want.Members) {
		return
	}
	n.own(ctx, &logv1.Command{Body: &logv1.Command_SyncMembers{SyncMembers: want}})
}
