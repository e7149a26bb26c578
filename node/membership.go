package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// catchUpLag is how many entries a learner may be behind the leader to be promoted: a voter that is far behind makes the group less available.
	catchUpLag = 1000
	// changeTimeout bounds a change of raft's configuration.
	changeTimeout = 5 * time.Second
	// newcomerWait is how long a change waits for a member that was started, or added, a moment ago.
	newcomerWait = 1500 * time.Millisecond
)

// TransferLeadership hands the leadership to a voter, or to the one that is furthest if to is empty, and returns the leader afterwards. It tries several
// times (handOverAttempts) before the error is of kind NotReady: nothing has changed then.
func (n *Node) TransferLeadership(ctx context.Context, to string) (leader string, err error) {
	return n.change(ctx, &peerv1.ChangeMembershipRequest{Change: &peerv1.ChangeMembershipRequest_TransferTo{TransferTo: to}})
}

// AddLearner adds a member without a vote; it must answer at that address. For a member that is there already it changes the address.
func (n *Node) AddLearner(ctx context.Context, id, raftAddress string) error {
	learner := &peerv1.Learner{Id: id, RaftAddress: raftAddress}
	_, err := n.change(ctx, &peerv1.ChangeMembershipRequest{Change: &peerv1.ChangeMembershipRequest_AddLearner{AddLearner: learner}})
	return err
}

// Replace makes a member that lost its data a learner, so that it catches up and can be promoted; an empty address means the one that it had. A member that has its
// data stays what it is.
func (n *Node) Replace(ctx context.Context, id, raftAddress string) error {
	learner := &peerv1.Learner{Id: id, RaftAddress: raftAddress}
	_, err := n.change(ctx, &peerv1.ChangeMembershipRequest{Change: &peerv1.ChangeMembershipRequest_Replace{Replace: learner}})
	return err
}

// Promote gives a learner a vote once it has caught up; before that the error is of kind NotReady.
func (n *Node) Promote(ctx context.Context, id string) error {
	_, err := n.change(ctx, &peerv1.ChangeMembershipRequest{Change: &peerv1.ChangeMembershipRequest_Promote{Promote: id}})
	return err
}

// Remove takes a member out of the group. The error is a *fsm.Refusal if there is none of that id (UNKNOWN_MEMBER) or if it runs a server of the
// current topology (MEMBER_IN_TOPOLOGY). A leader hands over before it is removed.
func (n *Node) Remove(ctx context.Context, id string) error {
	_, err := n.change(ctx, &peerv1.ChangeMembershipRequest{Change: &peerv1.ChangeMembershipRequest_Remove{Remove: id}})
	return err
}

// change has the leader change the configuration.
func (n *Node) change(ctx context.Context, req *peerv1.ChangeMembershipRequest) (leader string, err error) {
	const op = "change membership"
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Limits.Propose)
	defer cancel()
	err = n.untilLed(ctx, op, func() error {
		if n.leadership.Load() != nil {
			leader, err = n.changeHere(ctx, req)
			return err
		}
		peer, err := n.leaderPeer(op)
		if calling := n.callingLeader(); err != nil && calling != nil {
			// A member that lost its disk follows nobody, and may be asked to replace itself.
			peer, err = n.peer(calling.id, calling.address)
		}
		if err != nil {
			return err
		}
		resp, err := peer.ChangeMembership(ctx, req)
		if err != nil {
			return fromPeer(ctx, op, err)
		}
		leader = resp.GetLeader()
		return nil
	})
	return leader, err
}

// refuseChange says what is wrong with a change. The leader judges: others may not have heard of the last change yet.
func (n *Node) refuseChange(req *peerv1.ChangeMembershipRequest) error {
	const op = "change membership"
	if l := req.GetAddLearner(); l != nil {
		if l.Id == "" || l.RaftAddress == "" {
			return &Error{Op: op, Kind: Invalid, Err: errors.New("id and raft address must be given")}
		}
		if s, ok := n.server(l.Id); ok && s.Suffrage == raft.Voter && string(s.Address) == l.RaftAddress {
			return &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("%s is a voter already; if it lost its disk, run `quorate member replace %[1]s`", l.Id)}
		} else if limit := n.machine.latest.Load().state.MemberLimit(); !ok && len(n.servers()) >= limit {
			way := "remove one first"
			if limit < fsm.MaxMembers {
				way += fmt.Sprintf(", or upgrade all of them, which makes room for %d", fsm.MaxMembers)
			}
			return &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("a group has at most %d members: %s", limit, way)}
		}
		return nil
	}
	id := req.GetPromote() + req.GetRemove() + req.GetTransferTo() + req.GetReplace().GetId()
	_, transfer := req.GetChange().(*peerv1.ChangeMembershipRequest_TransferTo)
	if transfer && id == "" {
		return nil
	}
	if _, ok := n.server(id); !ok {
		return refusal(logv1.Kind_KIND_NOT_FOUND, fsm.ReasonUnknownMember, "id", fmt.Sprintf("there is no member %q", id))
	}
	if req.GetRemove() != "" {
		if r := n.machine.latest.Load().state.CheckRemoval(id); r != nil {
			return r
		}
	}
	return nil
}

func refusal(kind logv1.Kind, reason, field, message string) error {
	return &fsm.Refusal{Refusal: &logv1.Refusal{Kind: kind, Reason: reason, Field: field, Message: message}}
}

// changeHere changes the configuration on this member, which must lead.
func (n *Node) changeHere(ctx context.Context, req *peerv1.ChangeMembershipRequest) (string, error) {
	const op = "change membership"
	if err := n.refuseChange(req); err != nil {
		return "", err
	}
	if _, ok := req.GetChange().(*peerv1.ChangeMembershipRequest_TransferTo); ok {
		return n.transfer(ctx, req.GetTransferTo())
	}
	var future raft.IndexFuture
	switch {
	case req.GetAddLearner() != nil, req.GetReplace() != nil:
		l := cmp.Or(req.GetAddLearner(), req.GetReplace())
		known, _ := n.server(l.Id)
		address := cmp.Or(l.RaftAddress, string(known.Address))
		if err := n.makeRoom(ctx, l.Id, address, req.GetReplace() != nil); err != nil {
			return "", err
		}
		// A voter keeps its vote by this, and only gets the address.
		future = n.raft.AddNonvoter(raft.ServerID(l.Id), raft.ServerAddress(address), 0, changeTimeout)
	case req.GetPromote() != "":
		s, _ := n.server(req.GetPromote())
		if s.Suffrage == raft.Voter {
			return n.cfg.ID, nil
		}
		if err := n.caughtUp(ctx, s); err != nil {
			return "", err
		}
		future = n.raft.AddVoter(s.ID, s.Address, 0, changeTimeout)
	case req.GetRemove() == n.cfg.ID:
		if n.otherVoters() == 0 {
			return "", &Error{Op: op, Kind: Invalid, Err: errors.New("the last voter can't be removed")}
		}
		if _, err := n.transfer(ctx, ""); err != nil {
			return "", err
		}
		// The next leader is to remove this member: the caller tries again, and finds it.
		return "", &Error{Op: op, Kind: NotLeader}
	case req.GetRemove() != "":
		future = n.raft.RemoveServer(raft.ServerID(req.GetRemove()), 0, changeTimeout)
	default:
		return "", &Error{Op: op, Kind: Invalid, Err: errors.New("no change given")}
	}
	if err := n.settleChange(ctx, future); err != nil {
		return "", err
	}
	n.syncMembers(ctx)
	return n.cfg.ID, nil
}

// makeRoom checks that a member may be added at an address, and takes the vote from its former self if it replaces that.
func (n *Node) makeRoom(ctx context.Context, id, address string, replace bool) error {
	const op = "change membership"
	for _, s := range n.servers() {
		if string(s.Address) == address && string(s.ID) != id {
			return &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("%s is the address of %s", address, s.ID)}
		}
	}
	hello, err := n.callNewcomer(ctx, id, address)
	if err != nil {
		return refusal(logv1.Kind_KIND_PRECONDITION, fsm.ReasonMemberUnreachable, "raft_address", err.Error())
	}
	former, known := n.server(id)
	if known && string(former.Address) != address {
		asking, cancel := context.WithTimeout(ctx, n.cfg.Timing.Confirm)
		defer cancel()
		// One process may have two addresses, and then advertises the same at both.
		if twin, err := n.cfg.Transport.Handshake(asking, id, string(former.Address)); err == nil && twin.GetRaftAddress() != hello.GetRaftAddress() {
			return &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("%s still runs at %s: stop it there first", id, former.Address)}
		}
	}
	switch {
	case !known || former.Suffrage != raft.Voter || !isEmpty(hello.GetDataState()):
		return nil
	case !replace:
		return &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("%s is a voter, and has no data: run `quorate member replace %[1]s %s`", id, address)}
	}
	return n.settleChange(ctx, n.raft.DemoteVoter(former.ID, 0, changeTimeout))
}

// callNewcomer returns what a member says at an address. One that is just starting is waited for.
func (n *Node) callNewcomer(ctx context.Context, id, address string) (*peerv1.Hello, error) {
	ctx, cancel := context.WithTimeout(ctx, max(newcomerWait, 2*n.cfg.Timing.Confirm))
	defer cancel()
	var first error
	for {
		hello, err := n.cfg.Transport.Handshake(ctx, id, address)
		if err == nil || errors.Is(err, errStranger) {
			return hello, err
		}
		if first = cmp.Or(first, err); !n.pause(ctx, retryPause) {
			return nil, fmt.Errorf("%s doesn't answer at %s: start it first, or correct the address (%w)", id, address, first)
		}
	}
}

// settleChange waits for a configuration entry.
func (n *Node) settleChange(ctx context.Context, future raft.IndexFuture) error {
	const op = "change membership"
	select {
	case err := <-n.outcome(func() raft.Future { return future }):
		switch {
		case err == nil:
			return nil
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
			return &Error{Op: op, Kind: NotLeader, Err: err}
		case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown):
			return &Error{Op: op, Kind: UnknownOutcome, Err: err}
		}
		return &Error{Op: op, Kind: Invalid, Err: err}
	case <-ctx.Done():
		return &Error{Op: op, Kind: UnknownOutcome, Err: ctx.Err()}
	}
}

// caughtUp asks a learner how far it is, and gives one that was just added a moment.
func (n *Node) caughtUp(ctx context.Context, s raft.Server) error {
	waiting, cancel := context.WithTimeout(ctx, newcomerWait)
	defer cancel()
	for {
		if err := n.lags(ctx, s); err == nil || !n.pause(waiting, retryPause) {
			return err
		}
	}
}

// lags says why a learner can't have a vote now.
func (n *Node) lags(ctx context.Context, s raft.Server) error {
	m := n.describe(ctx, s)
	if !m.Reachable {
		return &Error{Op: "promote", Kind: NotReady, Err: fmt.Errorf("%s doesn't answer", s.ID)}
	}
	if isEmpty(m.DataState) || m.DataState == dataBehind {
		return &Error{Op: "promote", Kind: NotReady, Err: fmt.Errorf("%s catches up, and has revision %d of %d", s.ID, m.AppliedRevision, n.raft.CommitIndex())}
	}
	if behind := int64(n.raft.CommitIndex()) - int64(m.CommitRevision); behind > catchUpLag {
		return &Error{Op: "promote", Kind: NotReady, Err: fmt.Errorf("%s is %d entries behind", s.ID, behind)}
	}
	return nil
}

// transfer hands over and waits until another leader is known here.
func (n *Node) transfer(ctx context.Context, to string) (string, error) {
	if to == n.cfg.ID {
		return to, nil
	}
	if to == "" && n.otherVoters() == 0 {
		return "", &Error{Op: "transfer leadership", Kind: NotVoter, Err: errors.New("there is no other voter")}
	}
	term := n.raft.CurrentTerm()
	if err := n.handOver(ctx, to); err != nil {
		return "", err
	}
	for {
		changed := n.led.Wait()
		if n.raft.State() == raft.Leader && n.raft.CurrentTerm() > term {
			// The other one got too few votes, and this member was elected again: the caller tries again.
			return "", &Error{Op: "transfer leadership", Kind: NotLeader, Err: errors.New("it came back")}
		}
		if leader := n.Leader(); leader != "" && leader != n.cfg.ID {
			return leader, nil
		}
		select {
		case <-changed:
		case <-time.After(retryPause):
		case <-ctx.Done():
			return "", &Error{Op: "transfer leadership", Kind: UnknownOutcome, Err: ctx.Err()}
		}
	}
}
