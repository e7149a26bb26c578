package node

import (
	"context"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	peerv1 "quorate/proto/quorate/peer/v1"
	"quorate/testkit"
)

// editedPeers is a transport whose raft traffic is untouched, and whose peer service answers otherwise.
type editedPeers struct {
	Transport
	// refuse makes ConfirmTerm fail at once, and lag makes members report that they have nothing.
	refuse, lag *atomic.Bool
}

type editedPeer struct {
	peerv1.PeerServiceClient
	editedPeers
}

func (e editedPeers) Peer(id, address string) (peerv1.PeerServiceClient, error) {
	p, err := e.Transport.Peer(id, address)
	return editedPeer{p, e}, err
}

func (p editedPeer) ConfirmTerm(ctx context.Context, r *peerv1.ConfirmTermRequest, o ...grpc.CallOption) (*peerv1.ConfirmTermResponse, error) {
	if p.refuse.Load() {
		return nil, NotSent(syscall.ECONNREFUSED)
	}
	return p.PeerServiceClient.ConfirmTerm(ctx, r, o...)
}

func (p editedPeer) Status(ctx context.Context, r *peerv1.StatusRequest, o ...grpc.CallOption) (*peerv1.StatusResponse, error) {
	status, err := p.PeerServiceClient.Status(ctx, r, o...)
	if err == nil && p.lag.Load() {
		status.Member.CommitRevision = 0
	}
	return status, err
}

func startEdited(t *testing.T, size int) (g *group, refuse, lag *atomic.Bool) {
	refuse, lag = &atomic.Bool{}, &atomic.Bool{}
	g = startGroup(t, size, func(c *Config) {
		c.Transport = editedPeers{c.Transport, refuse, lag}
		store := raft.NewInmemStore()
		c.Storage = &Storage{Log: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore()}
	})
	g.ready()
	return g, refuse, lag
}

func TestVotersThatRefuseAtOnceConfirmNothing(t *testing.T) {
	g, refuse, _ := startEdited(t, 3)
	confirm := func() error {
		n := g.leader()
		return n.confirmTerm(t.Context(), n.raft.CurrentTerm())
	}
	testkit.Eventually(t, "the term is confirmed", func() bool { return confirm() == nil })
	refuse.Store(true)
	expectKind(t, confirm(), NoLeader)
}

func TestLearnerThatLagsGetsNoVote(t *testing.T) {
	g, _, lag := startEdited(t, 1)
	n, learner := g.leader(), startGroup(t, 1, func(c *Config) { c.ID, c.Bootstrap = "m2", nil }).nodes["m1"]
	if err := n.AddLearner(t.Context(), "m2", learner.address()); err != nil {
		t.Fatal(err)
	}
	for n.raft.CommitIndex() <= catchUpLag {
		if _, err := n.Propose(t.Context(), tickCommand()); err != nil {
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, "the learner has its data", learner.hasData)
	lag.Store(true)
	testkit.Eventually(t, "the learner answers, and is found to lag", func() bool {
		err := n.Promote(t.Context(), "m2")
		if err == nil {
			t.Fatal("it was given a vote")
		}
		return strings.Contains(err.Error(), "entries behind")
	})
	lag.Store(false)
	testkit.Eventually(t, "it gets its vote", func() bool { return n.Promote(t.Context(), "m2") == nil })
}
