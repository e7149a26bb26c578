package leases

import (
	"context"
	"errors"
	"time"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// gateGather is how long the answer to a question waits for more news, so that a storm of transitions does not become one of answers.
	gateGather = 5 * time.Millisecond
	// instanceForget is the silence after which an instance is taken from the list.
	instanceForget = 5 * time.Minute
	// crowdedForget is that silence where its owner has used up his quota, so that instances which
	// died don't keep their successors out for long. It is well above the longest lease.
	crowdedForget = 30 * time.Second
	// gateDuty is how often the leader looks for such instances.
	gateDuty = 10 * time.Second
)

// RenewGate asks the leader for a gate lease, on any member. The lease is counted from before the call, and is good only if the call is
// the instance's newest. Nothing is known after an error, and asking again is safe. An instance that isn't registered, or isn't the caller's, is refused with a *fsm.Refusal.
func (n *Node) RenewGate(ctx context.Context, by *quoratev1.Actor, req *quoratev1.RenewGateRequest) (*quoratev1.RenewGateResponse, error) {
	const op = "renew gate"
	var answer *peerv1.RenewGateResponse
	err := n.AskLeader(ctx, op, func(ctx context.Context) error {
		resp, err := n.renewGateHere(ctx, by, req)
		answer = &peerv1.RenewGateResponse{Response: resp}
		return err
	}, func(ctx context.Context, leader peerv1.PeerServiceClient) (err error) {
		answer, err = leader.RenewGate(ctx, &peerv1.RenewGateRequest{Request: req, Actor: by})
		return err
	})
	if err != nil {
		return nil, err
	}
	if answer.GetRefusal() != nil {
		return nil, &fsm.Refusal{Refusal: answer.GetRefusal()}
	}
	return answer.GetResponse(), nil
}

// renewGateHere answers a question if this member leads. The proof that no lease outlives what it says is in DESIGN.md.
func (n *Node) renewGateHere(ctx context.Context, by *quoratev1.Actor, req *quoratev1.RenewGateRequest) (*quoratev1.RenewGateResponse, error) {
	const op = "renew gate"
	t := n.leading()
	if t == nil {
		return nil, &node.Error{Op: op, Kind: node.NotLeader}
	}
	state := stateOf(t)
	if r := state.CheckHolder(by, req.GetId(), req.GetSession()); r != nil {
		return nil, r
	}
	who := fsm.InstanceSession{ID: req.GetId(), Session: req.GetSession()}
	replaced := t.gates.hear(who, req, t.Term(), n.clock.Elapsed())
	if req.GetGiveBack() {
		return &quoratev1.RenewGateResponse{Term: t.Term(), Revision: state.Revision()}, nil
	}
	if !req.GetNoWait() && !t.gates.awaitNews(ctx, t.Context().Done(), who, req, t.Term(), state.GateTTL()/4, replaced) {
		return nil, gateEnded(ctx, op)
	}
	// The confirmation begins after the question arrived: whoever leads later counts its wait from after the instance began to count its lease.
	if _, err := t.Confirm(ctx, op); err != nil {
		return nil, err
	}
	n.gateGrants.Add(1)
	return t.gates.grant(t, n.clock, who, req, t.Term(), replaced)
}

// gateEnded is why a question was not answered: its context ended, or a newer one took its place.
func gateEnded(ctx context.Context, op string) error {
	if err := ctx.Err(); err != nil {
		return &node.Error{Op: op, Kind: node.Deadline, Err: err}
	}
	return &node.Error{Op: op, Kind: node.Invalid, Err: errReplaced}
}

// forgetSilentInstances takes instances from the list that have not asked for long.
func (n *Node) forgetSilentInstances(t *term) {
	for _, who := range t.gates.silent(stateOf(t), n.clock.Elapsed()) {
		t.ProposeOwn(&logv1.Command{Body: &logv1.Command_ForgetInstance{ForgetInstance: &logv1.ForgetInstance{Id: who.ID, Session: who.Session}}})
	}
}

// RenewGate answers the request of an instance that came to another member.
func (p peers) RenewGate(ctx context.Context, req *peerv1.RenewGateRequest) (*peerv1.RenewGateResponse, error) {
	const op = "renew gate"
	answer := &peerv1.RenewGateResponse{}
	err := p.answer(ctx, op, func(node.Caller) (err error) {
		if req.GetRequest() == nil {
			return &node.Error{Op: op, Kind: node.Invalid, Err: errors.New("request: is missing")}
		}
		answer.Response, err = p.n.renewGateHere(ctx, req.GetActor(), req.GetRequest())
		if refusal := (*fsm.Refusal)(nil); errors.As(err, &refusal) {
			answer.Refusal, err = refusal.Refusal, nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return answer, nil
}
