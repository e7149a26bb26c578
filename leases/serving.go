package leases

import (
	"context"
	"fmt"
	"time"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// ServingLeaseTTL is for how long a serving lease lasts, counted by the server from before it asked. A set's policy may make a healthy one shorter.
	ServingLeaseTTL = fsm.MaxLeaseTime
	// MaxFarewells bounds the farewells that one question may show.
	MaxFarewells = fsm.MaxServers
	// servingWaitShare is the part of its lease time for which a question waits at the leader until another server has let go of the right.
	servingWaitShare = 5
	// servingMoves bounds the commands that one question may cause: the state may change under each.
	servingMoves = 3
	// maxUnreachable bounds the servers that one question may call unreachable.
	maxUnreachable = 512
)

// RenewServing asks the leader for a serving lease for this member's server, on any member. The lease, if any, is counted from before the call, and
// is good only if the call is the server's newest. Questions of one member must not overlap. Nothing is known after an error, and asking again is safe.
func (n *Node) RenewServing(ctx context.Context, req *peerv1.RenewServingRequest) (*peerv1.RenewServingResponse, error) {
	const op = "renew serving"
	if req.GetMember() != n.ID() {
		return nil, &node.Error{Op: op, Kind: node.Invalid, Err: fmt.Errorf("%s asks for %q", n.ID(), req.GetMember())}
	}
	var resp *peerv1.RenewServingResponse
	err := n.AskLeader(ctx, op, func(ctx context.Context) (err error) {
		resp, err = n.renewHere(ctx, req, 0)
		return err
	}, func(ctx context.Context, leader peerv1.PeerServiceClient) (err error) {
		if set, _, _ := n.Local().State.Server(n.ID()); fsm.IsGateway(set) {
			var cancel context.CancelFunc
			ctx, cancel = n.WhileLeaderStays(ctx)
			defer cancel()
		}
		resp, err = leader.RenewServing(ctx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// RenewServing answers another member's request for a serving lease.
func (p peers) RenewServing(ctx context.Context, req *peerv1.RenewServingRequest) (resp *peerv1.RenewServingResponse, err error) {
	const op = "renew serving"
	err = p.answer(ctx, op, func(who node.Caller) (err error) {
		if who.Member != "" && who.Member != req.GetMember() {
			return &node.Error{Op: op, Kind: node.Invalid, Err: fmt.Errorf("member: %s asks for %q", who.Member, req.GetMember())}
		}
		resp, err = p.n.renewHere(ctx, req, who.Conn)
		return err
	})
	return resp, err
}

// renewHere answers a question that came over a connection, if this member leads. The proof that two healthy leases never overlap is in DESIGN.md.
func (n *Node) renewHere(ctx context.Context, req *peerv1.RenewServingRequest, conn uint64) (*peerv1.RenewServingResponse, error) {
	const op = "renew serving"
	t := n.leading()
	if t == nil {
		return nil, &node.Error{Op: op, Kind: node.NotLeader}
	}
	if err := checkQuestion(req); err != nil {
		return nil, &node.Error{Op: op, Kind: node.Invalid, Err: err}
	}
	if _, ok := stateOf(t).Member(req.GetMember()); !ok {
		return nil, &node.Error{Op: op, Kind: node.Invalid, Err: fmt.Errorf("member: %q isn't in the group", req.GetMember())}
	}
	replaced, leave := t.serving.enter(req.GetMember())
	defer leave()
	t.serving.hear(ctx, req, conn, n.clock.Elapsed())
	// The confirmation begins after the question arrived: whoever leads later counts its wait from after the server began to count its lease.
	if _, err := t.Confirm(ctx, op); err != nil {
		return nil, err
	}
	set, _, _ := stateOf(t).Server(req.GetMember())
	wait, cancel := context.WithTimeout(ctx, fsm.PoliciesOf(set).LeaseTime/servingWaitShare)
	defer cancel()
	// The asker's generation came from the log, so it is here by now.
	for state, changed := t.State(); state.CurrentGeneration().GetNumber() < req.GetGeneration(); state, changed = t.State() {
		select {
		case <-changed:
		case <-wait.Done():
			return nil, &node.Error{Op: op, Kind: node.Deadline, Err: fmt.Errorf("generation %d isn't reached: %w", req.GetGeneration(), wait.Err())}
		}
	}
	for moves := 0; ; {
		v := t.serving.decide(t, n.clock, req, conn)
		if v.begin != nil {
			if moves++; moves > servingMoves {
				t.serving.ended(v.begin, nil)
				return v.resp, nil
			}
			select {
			case t.serving.begun <- v.begin:
			case <-t.Context().Done():
				t.serving.ended(v.begin, &node.Error{Op: op, Kind: node.NotLeader})
				return nil, &node.Error{Op: op, Kind: node.NotLeader}
			}
		}
		if v.changed == nil {
			return v.resp, nil
		}
		if !until(wait, v, replaced) {
			if err := ctx.Err(); err != nil {
				return nil, &node.Error{Op: op, Kind: node.Deadline, Err: err}
			}
			return v.resp, nil
		}
	}
}

func checkQuestion(req *peerv1.RenewServingRequest) error {
	switch hash := len(req.GetFarewellHash()); {
	case len(req.GetUnreachable()) > maxUnreachable:
		return fmt.Errorf("unreachable: %d servers, more than %d", len(req.GetUnreachable()), maxUnreachable)
	case len(req.GetFarewells()) > MaxFarewells:
		return fmt.Errorf("farewells: %d, more than %d", len(req.GetFarewells()), MaxFarewells)
	case len(req.GetSources()) > fsm.MaxSources:
		return fmt.Errorf("sources: %d, more than %d", len(req.GetSources()), fsm.MaxSources)
	case hash != 0 && hash != fsm.FarewellBytes:
		return fmt.Errorf("farewell_hash: %d bytes, not %d", hash, fsm.FarewellBytes)
	}
	return nil
}

// until waits until a verdict may have become another one; false means that the question has waited for long enough.
func until(ctx context.Context, v verdict, replaced <-chan struct{}) bool {
	var moved <-chan struct{}
	if v.moving != nil {
		moved = v.moving.done
	}
	var lapse <-chan time.Time
	if v.lapse > 0 {
		timer := time.NewTimer(v.lapse)
		defer timer.Stop()
		lapse = timer.C
	}
	select {
	case <-moved:
		return true
	case <-v.changed:
		return true
	case <-v.news:
		return true
	case <-lapse:
		return true
	case <-replaced:
		return false
	case <-ctx.Done():
		return false
	}
}

// moveServing commits a move of the right. It doesn't end with the question that caused it: as long as the fate of the command is open, those that it
// takes the right from are barred.
func (n *Node) moveServing(t *term, m *move) {
	err := t.propose(m.command)
	if err != nil && t.Context().Err() == nil {
		n.logger.Info("serving right not moved", "command", fmt.Sprintf("%T", m.command.GetBody()), "server", m.server, "error", err)
	}
	t.serving.ended(m, err)
}

// propose commits a command that was decided on in this term. A refusal is an error here: what was
// decided on no longer holds.
func (t *term) propose(cmd *logv1.Command) error {
	outcome, err := t.ProposeInTerm(t.Context(), cmd, nil)
	if refused := fsm.RefusalOf(outcome); refused != nil {
		return refused
	}
	return err
}
