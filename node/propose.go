package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
)

// retryPause is the longest wait before a call that found no leader looks again; a change of leader wakes it at once.
const retryPause = 50 * time.Millisecond

// announceWait is the longest that a command waits for a member to say that it can apply it.
const announceWait = 2 * time.Second

// forwardCatchUp is the longest that the answer to a forwarded command waits for this member to apply it.
const forwardCatchUp = 500 * time.Millisecond

// Propose commits a command and returns what the state machine answered, on any member, whose local state reflects it then. A refusal is in the Outcome. An *Error of kind UnknownOutcome
// means that the command may still take effect: sending it again with the same request id is safe. The group's own commands have no request id.
//
// A command that certainly didn't happen, because there was no leader or it had changed, is sent again until ctx ends or Limits.Propose is over.
func (n *Node) Propose(ctx context.Context, cmd *logv1.Command) (*logv1.Outcome, error) {
	start := n.cfg.Clock.Elapsed()
	outcome, err := n.propose(ctx, cmd)
	n.counts.proposed(outcome, err, n.cfg.Clock.Elapsed()-start)
	return outcome, err
}

// dated gives a command the wall time that its events will have, unless it has one.
func (n *Node) dated(cmd *logv1.Command) *logv1.Command {
	if cmd.WallTime != nil {
		return cmd
	}
	// The caller's command isn't touched: it may be sent elsewhere too.
	return &logv1.Command{RequestId: cmd.RequestId, Actor: cmd.Actor, WallTime: timestamppb.New(n.cfg.Clock.Wall()), Body: cmd.Body}
}

func (n *Node) propose(ctx context.Context, cmd *logv1.Command) (*logv1.Outcome, error) {
	const op = "propose"
	if cmd.GetBody() == nil {
		return nil, &Error{Op: op, Kind: Invalid, Err: errors.New("command has no body")}
	}
	cmd = n.dated(cmd)
	if size := proto.Size(cmd); size > n.cfg.Limits.CommandBytes {
		return nil, &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("command has %d bytes, more than %d", size, n.cfg.Limits.CommandBytes)}
	}
	ctx, cancel := within(ctx, n.cfg.Limits.Propose)
	defer cancel()
	var outcome *logv1.Outcome
	err := n.untilLed(ctx, op, func() (err error) {
		outcome, err = n.proposeOnce(ctx, cmd)
		return err
	})
	return outcome, err
}

// within bounds a context, unless it ends early enough by itself: a timer for each call costs more than a look at the clock.
func within(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= limit {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, limit)
}

func (n *Node) proposeOnce(ctx context.Context, cmd *logv1.Command) (*logv1.Outcome, error) {
	if n.leadership.Load() != nil {
		return n.proposeHere(ctx, cmd)
	}
	peer, err := n.leaderPeer("propose")
	if err != nil {
		return nil, err
	}
	if _, err := encode(cmd); err != nil {
		return nil, err // The peer service couldn't either, and would take it for a request that did not leave.
	}
	resp, err := peer.Propose(ctx, &peerv1.ProposeRequest{Command: cmd})
	if err != nil {
		return nil, fromPeer(ctx, "propose", err)
	}
	n.catchUp(ctx, resp.GetOutcome().GetRevision())
	return resp.GetOutcome(), nil
}

// catchUp waits until this member has applied what the leader answered to, so that whoever changed something through a member sees it there: its local
// reads, its ServiceLevel. The outcome is known already, so a member that lags far behind keeps it back for forwardCatchUp at most.
func (n *Node) catchUp(ctx context.Context, revision uint64) {
	ctx, cancel := context.WithTimeout(ctx, forwardCatchUp)
	defer cancel()
	// Running out of time is no failure of the command.
	_, _ = n.machine.await(ctx, func(a *applied) bool { return a.state.Revision() >= revision })
}

// proposeHere commits a command on this member, which must lead.
func (n *Node) proposeHere(ctx context.Context, cmd *logv1.Command) (*logv1.Outcome, error) {
	admitted := n.machine.latest.Load().state.Admit(cmd)
	if admitted.Verdict == fsm.WaitsForVersions {
		admitted = n.awaitVersions(ctx, cmd)
	}
	switch {
	case admitted.Outcome != nil:
		return admitted.Outcome, nil
	case admitted.Verdict == fsm.WaitsForGates && n.cfg.ProposeGated != nil:
		return n.cfg.ProposeGated(ctx, cmd, admitted.Gate)
	}
	return n.commit(ctx, cmd, &proposal{})
}

// awaitVersions gives the voters of a new group time to announce what they can apply. One that takes
// longer is in trouble, and then the refusal is right.
func (n *Node) awaitVersions(ctx context.Context, cmd *logv1.Command) (admitted fsm.Admission) {
	ctx, cancel := context.WithTimeout(ctx, announceWait)
	defer cancel()
	// When the time runs out, the last verdict stands.
	_, _ = n.machine.await(ctx, func(a *applied) bool {
		admitted = a.state.Admit(cmd)
		return admitted.Verdict != fsm.WaitsForVersions
	})
	return admitted
}

// ProposeInTerm commits a command that was decided on under this leadership and is void under any
// other, even of the same member. It doesn't wait for gates.
//
// settled, unless it is nil, is called once the command is applied here or certain never to be. That
// may be after the call has returned an unknown outcome; where the fate stays unknown until the
// leadership ends, it is not called.
func (l *Leadership) ProposeInTerm(ctx context.Context, cmd *logv1.Command, settled func()) (outcome *logv1.Outcome, err error) {
	p := &proposal{term: l.term}
	// Deciding may have taken seconds, in which a member may have been restarted as an older version.
	if outcome = l.n.machine.latest.Load().state.Admit(cmd).Outcome; outcome == nil {
		outcome, err = l.n.commit(ctx, l.n.dated(cmd), p)
	}
	switch {
	case settled == nil:
	case !IsUnknown(err):
		settled()
	default:
		l.Go(func() {
			select {
			case a := <-p.done:
				if !IsUnknown(a.err) {
					settled()
				}
			case <-l.ctx.Done():
			}
		})
	}
	return outcome, err
}

func encode(cmd *logv1.Command) ([]byte, error) {
	data, err := proto.Marshal(cmd)
	if err != nil {
		return nil, &Error{Op: "propose", Kind: Invalid, Err: err}
	}
	return data, nil
}

// commit queues a proposal and waits for its outcome.
func (n *Node) commit(ctx context.Context, cmd *logv1.Command, p *proposal) (_ *logv1.Outcome, err error) {
	if p.data, err = encode(cmd); err != nil {
		return nil, err
	}
	p.done = make(chan answer, 1)
	if err := n.proposer.enqueue(p); err != nil {
		return nil, err
	}
	select {
	case a := <-p.done:
		return a.outcome, a.err
	case <-ctx.Done():
	}
	if n.proposer.withdraw(p) {
		return nil, &Error{Op: "propose", Kind: Deadline, Err: ctx.Err()}
	}
	return nil, &Error{Op: "propose", Kind: UnknownOutcome, Err: ctx.Err()}
}
