package node

import (
	"context"
	"errors"
	"sync"
	"time"

	peerv1 "quorate/proto/quorate/peer/v1"
)

// AskLeader calls here if this member leads, and else there with a client for the leader. It tries
// again for as long as there is no leader, within Limits.Propose. An error of there is a gRPC status.
func (n *Node) AskLeader(ctx context.Context, op string, here func(context.Context) error, there func(context.Context, peerv1.PeerServiceClient) error) error {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Limits.Propose)
	defer cancel()
	return n.untilLed(ctx, op, func() error {
		if n.IsLeader() {
			return here(ctx)
		}
		peer, err := n.leaderPeer(op)
		if err != nil {
			return err
		}
		return fromPeer(ctx, op, there(ctx, peer))
	})
}

// WhileLeaderStays returns a context that ends when this member no longer takes the same one for the
// leader as now: a leader that is paused or cut off ends no call by itself.
func (n *Node) WhileLeaderStays(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	changed, leader := n.led.Wait(), n.Leader()
	go func() {
		defer cancel()
		for n.Leader() == leader {
			select {
			case <-changed:
				changed = n.led.Wait()
			case <-ctx.Done():
				return
			}
		}
	}()
	return ctx, cancel
}

// AnswerMember answers a call of the peer service (Config.Peers), unless its caller is no member of
// the group. The error is the gRPC status from which AskLeader makes that of answer again.
func (l *Leadership) AnswerMember(ctx context.Context, op string, answer func(Caller) error) error {
	return l.n.AnswerMember(ctx, op, answer)
}

// AnswerMember is Leadership.AnswerMember for a call that any member answers, leader or not.
func (n *Node) AnswerMember(ctx context.Context, op string, answer func(Caller) error) error {
	if err := (peers{n: n}).fromMember(ctx, op); err != nil {
		return err
	}
	return toPeer(answer(callerOf(ctx)))
}

// AskOthers calls ask for all other members at the same time, and returns when all calls have.
func (l *Leadership) AskOthers(ask func(peerv1.PeerServiceClient)) {
	var asked sync.WaitGroup
	for _, s := range l.n.servers() {
		if string(s.ID) == l.n.cfg.ID {
			continue
		}
		if peer, err := l.n.peer(string(s.ID), string(s.Address)); err == nil {
			asked.Go(func() { ask(peer) })
		}
	}
	asked.Wait()
}

// NotLeading is the answer to a call of the peer service that only a leader can answer.
func NotLeading(op string) error { return toPeer(&Error{Op: op, Kind: NotLeader}) }

// untilLed calls try again for as long as it fails for want of a leader, which means that it changed nothing. If the time runs out in the middle of a
// later try, the want of a leader is what the caller has to know.
func (n *Node) untilLed(ctx context.Context, op string, try func() error) error {
	var unled *Error
	for {
		if err := n.usable(op); err != nil {
			return err
		}
		changed := n.led.Wait()
		err := try()
		var e *Error
		if err == nil || !errors.As(err, &e) || (e.Kind != NotLeader && e.Kind != NoLeader) {
			if e != nil && e.Kind == Deadline && unled != nil {
				return unled
			}
			return err
		}
		unled = &Error{Op: op, Kind: NoLeader, Err: e.Err}
		pause := time.NewTimer(retryPause)
		select {
		case <-changed:
		case <-pause.C:
		case <-n.stopping:
		case <-ctx.Done():
			pause.Stop()
			return unled
		}
		pause.Stop()
	}
}
