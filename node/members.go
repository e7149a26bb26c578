package node

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Members returns every member of the group, in the configuration's order, with what it says of itself. One that doesn't answer within a second is
// shown as not reachable, with what is recorded of it. A member that knows no configuration shows itself.
func (n *Node) Members(ctx context.Context) ([]*quoratev1.Member, error) {
	select {
	case <-n.stopping:
		return nil, &Error{Op: "members", Kind: Shutdown}
	default:
	}
	if len(n.servers()) == 0 {
		return []*quoratev1.Member{n.self()}, nil
	}
	return n.askAll(ctx), nil
}

func (n *Node) askAll(ctx context.Context) []*quoratev1.Member {
	servers := n.servers()
	members := make([]*quoratev1.Member, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() { members[i] = n.describe(ctx, s) })
	}
	wg.Wait()
	markRefused(members)
	return members
}

// describe returns what is known of a member: what it says itself, over what is recorded.
func (n *Node) describe(ctx context.Context, s raft.Server) *quoratev1.Member {
	m := &quoratev1.Member{}
	if string(s.ID) == n.cfg.ID {
		m = n.self()
	} else if peer, err := n.peer(string(s.ID), string(s.Address)); err == nil {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		if resp, err := peer.Status(ctx, &peerv1.StatusRequest{}); err == nil && resp.GetMember().GetId() == string(s.ID) {
			m = resp.GetMember()
			m.Reachable = true
			if slices.ContainsFunc(m.GetRefusals(), func(r *quoratev1.HandshakeRefusal) bool { return r.GetBy() == n.cfg.ID }) {
				// It was not told why. This member finds out by a call of its own, which the transport notes.
				_, _ = n.cfg.Transport.Handshake(ctx, string(s.ID), string(s.Address))
			}
		}
	}
	m.Id, m.RaftAddress = string(s.ID), string(s.Address)
	m.KnownRevision = n.identity.get().GetPositions()[m.Id].GetIndex()
	if refused := n.met()[m.Id].refused; refused != nil && !m.Reachable {
		m.WaitsFor, m.Refused = refused.Error(), refused.Error()
	}
	if at, ok := n.ends.of(m.Id); ok && !m.Reachable {
		m.EndedAge = durationpb.New(n.cfg.Clock.Elapsed() - at)
	}
	m.Suffrage = quoratev1.Suffrage_SUFFRAGE_LEARNER
	if s.Suffrage == raft.Voter {
		m.Suffrage = quoratev1.Suffrage_SUFFRAGE_VOTER
	}
	n.machine.latest.Load().state.DescribeMember(m)
	return m
}

// peer returns a client for another member. When there are too many of them, those of members that left are forgotten first.
func (n *Node) peer(id, address string) (peerv1.PeerServiceClient, error) {
	if n.moved() {
		return nil, errors.New(n.waitsForData())
	}
	p, err := n.cfg.Transport.Peer(id, address)
	if err == nil {
		return p, nil
	}
	n.retainPeers()
	return n.cfg.Transport.Peer(id, address)
}

func (n *Node) retainPeers() { n.cfg.Transport.Retain(n.MemberIDs()) }

// self returns what this member says of itself.
func (n *Node) self() *quoratev1.Member {
	m := &quoratev1.Member{}
	if n.cfg.SelfStatus != nil {
		if above := n.cfg.SelfStatus(); above != nil {
			m = proto.CloneOf(above)
		}
	}
	m.Id, m.Reachable = n.cfg.ID, true
	m.Version = n.cfg.Announce.GetVersion()
	m.Leader = n.IsLeader()
	m.Term = n.raft.CurrentTerm()
	m.AppliedRevision = n.machine.latest.Load().state.Revision()
	m.CommitRevision = n.raft.CommitIndex()
	m.LeaderContactAge = durationpb.New(n.QuorumContact())
	m.Digest, m.DigestRevision = n.machine.marks.latest()
	m.Diverged, m.Refusals = n.Diverged(), n.refusals()
	m.GroupId, _ = n.group()
	m.RaftAddress, m.DataState, m.WaitsFor = n.address(), n.dataState(), n.waitsFor()
	return m
}
