package node

import (
	"context"
	"errors"
	"fmt"

	peerv1 "quorate/proto/quorate/peer/v1"
)

// peers answers the other members. A question is never passed on to a third member: whoever asked knows better whom to ask next.
type peers struct {
	// PeerServiceServer is Config.Peers: it has the methods that are not defined here.
	peerv1.PeerServiceServer
	n *Node
}

// started waits until the member is open: the raft port is, a moment earlier.
func (p peers) started(ctx context.Context) error {
	select {
	case <-p.n.started:
		return nil
	case <-ctx.Done():
		return toPeer(&Error{Op: "peer", Kind: NotLeader, Err: ctx.Err()})
	}
}

// admitted refuses strangers and removed members. For them there is no leader here, and nothing was changed.
func (p peers) admitted(ctx context.Context) error {
	if err := p.started(ctx); err != nil {
		return err
	}
	if err := p.n.admit(callerOf(ctx)); err != nil {
		return toPeer(&Error{Op: "peer", Kind: NoLeader, Err: err})
	}
	return nil
}

// fromMember also refuses who isn't in this member's configuration. It is for what is asked of the leader or told by it, whose configuration is the group's.
func (p peers) fromMember(ctx context.Context, op string) error {
	if err := p.admitted(ctx); err != nil {
		return err
	}
	who := callerOf(ctx).Member
	if _, known := p.n.server(who); !known && who != "" {
		return toPeer(&Error{Op: op, Kind: NoLeader, Err: fmt.Errorf("%q is no member of the group", who)})
	}
	return toPeer(p.n.usable(op))
}

// Hello implements Host.
func (p peers) Hello(ctx context.Context, to string) (*peerv1.Hello, error) {
	if err := p.started(ctx); err != nil {
		return nil, err
	}
	return p.n.hello(to), nil
}

// Meet implements Host.
func (p peers) Meet(ctx context.Context, other Caller) error {
	if err := p.started(ctx); err != nil {
		return err
	}
	return p.n.meet(other)
}

// Admit implements Host.
func (p peers) Admit(c Caller) error { return p.n.admit(c) }

// Greet repeats the handshake. A stranger is answered as it is there, and finds out by itself.
func (p peers) Greet(ctx context.Context, req *peerv1.GreetRequest) (*peerv1.GreetResponse, error) {
	who := callerOf(ctx).Member
	if err := p.Meet(ctx, Caller{Member: who, Hello: req.GetHello()}); err != nil && !errors.Is(err, errStranger) {
		return nil, err
	}
	return &peerv1.GreetResponse{Hello: p.n.hello(who)}, nil
}

// Propose commits a forwarded command if this member leads.
func (p peers) Propose(ctx context.Context, req *peerv1.ProposeRequest) (*peerv1.ProposeResponse, error) {
	if err := p.fromMember(ctx, "propose"); err != nil {
		return nil, err
	}
	if p.n.leadership.Load() == nil {
		return nil, toPeer(&Error{Op: "propose", Kind: NotLeader})
	}
	if req.GetCommand().GetBody() == nil {
		return nil, toPeer(&Error{Op: "propose", Kind: Invalid, Err: errors.New("command has no body")})
	}
	if actor := req.GetCommand().GetActor(); actor != nil {
		// Older members would drop the field, and have another digest.
		if actor.Via = ""; p.n.machine.latest.Load().state.GroupID() != "" {
			actor.Via = callerOf(ctx).Member
		}
	}
	outcome, err := p.n.proposeHere(ctx, req.GetCommand())
	if err != nil {
		return nil, toPeer(err)
	}
	return &peerv1.ProposeResponse{Outcome: outcome}, nil
}

// ReadIndex confirms the leadership for all reads that wait at another member.
func (p peers) ReadIndex(ctx context.Context, _ *peerv1.ReadIndexRequest) (*peerv1.ReadIndexResponse, error) {
	if err := p.fromMember(ctx, "read"); err != nil {
		return nil, err
	}
	if p.n.leadership.Load() == nil {
		return nil, toPeer(&Error{Op: "read", Kind: NotLeader})
	}
	revision, err := p.n.reads.join(ctx)
	if err != nil {
		return nil, toPeer(err)
	}
	return &peerv1.ReadIndexResponse{Index: revision}, nil
}

// ConfirmTerm tells this member's current term, which raft has made durable before anyone can hear of it.
func (p peers) ConfirmTerm(ctx context.Context, _ *peerv1.ConfirmTermRequest) (*peerv1.ConfirmTermResponse, error) {
	if err := p.admitted(ctx); err != nil {
		return nil, err
	}
	if !p.n.hasData() && p.n.admission.Load() == nil {
		return nil, toPeer(&Error{Op: "confirm term", Kind: NotReady, Err: errNoData}) // It may have forgotten a later one.
	}
	term := p.n.raft.CurrentTerm()
	if a := p.n.admission.Load(); a != nil {
		term = max(term, a.term)
	}
	return &peerv1.ConfirmTermResponse{Term: term}, nil
}

// Status tells what this member says of itself.
func (p peers) Status(ctx context.Context, _ *peerv1.StatusRequest) (*peerv1.StatusResponse, error) {
	if err := p.admitted(ctx); err != nil {
		return nil, err
	}
	return &peerv1.StatusResponse{Member: p.n.self()}, nil
}

// ReportDivergence takes this member out of service if the report is right about its digest.
func (p peers) ReportDivergence(ctx context.Context, req *peerv1.ReportDivergenceRequest) (*peerv1.ReportDivergenceResponse, error) {
	if err := p.fromMember(ctx, "report divergence"); err != nil {
		return nil, err
	}
	if !p.n.diverge(req) {
		return nil, toPeer(&Error{Op: "report divergence", Kind: Invalid, Err: errors.New("not this member's digest")})
	}
	return &peerv1.ReportDivergenceResponse{}, nil
}

// ChangeMembership changes the configuration if this member leads.
func (p peers) ChangeMembership(ctx context.Context, req *peerv1.ChangeMembershipRequest) (*peerv1.ChangeMembershipResponse, error) {
	if err := p.fromMember(ctx, "change membership"); err != nil {
		return nil, err
	}
	if p.n.leadership.Load() == nil {
		return nil, toPeer(&Error{Op: "change membership", Kind: NotLeader})
	}
	leader, err := p.n.changeHere(ctx, req)
	if err != nil {
		return nil, toPeer(err)
	}
	p.n.logger.Info("a forwarded change of membership is done", "change", req.String(), "via", callerOf(ctx).Member)
	return &peerv1.ChangeMembershipResponse{Leader: leader}, nil
}
