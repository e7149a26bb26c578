// Package leases grants what is too short-lived for the log: serving leases, under which one server
// of a set is Healthy, and gate leases, under which an instance answers for partitions from memory.
//
// Only the leader grants, and what it has granted is known for one node.Leadership. A new leader
// knows of no grant, and waits for as long as one may last wherever that matters. DESIGN.md proves
// that no two leases contradict each other.
package leases

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"

	"quorate/fsm"
	"quorate/node"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/telemetry"
)

// Node is a member of the group that grants leases while it leads, and asks the leader otherwise.
type Node struct {
	*node.Node
	clock  node.Clock
	logger *slog.Logger
	// latest is the last leadership of this member, which may be over.
	latest atomic.Pointer[term]

	gateGrants atomic.Uint64
	gateWait   *telemetry.Histogram
}

// term is what was granted under one leadership.
type term struct {
	*node.Leadership
	serving *servingLeases
	gates   *gateLeases
}

// source is the state that grants are decided on, as a node.Leadership gives it.
type source interface {
	State() (*fsm.State, <-chan struct{})
	EventsSince(revision uint64, visit func(*quoratev1.Event)) (upTo uint64, complete bool)
}

func stateOf(s source) *fsm.State {
	state, _ := s.State()
	return state
}

// Open is node.Open with the duty to grant leases. It sets cfg.ProposeGated. Calls of other
// members that are not about leases go on to cfg.Peers.
func Open(cfg node.Config) (*Node, error) {
	if cfg.Clock == nil {
		cfg.Clock = node.NewSystemClock()
	}
	n := &Node{clock: cfg.Clock, logger: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)).With("member", cfg.ID)}
	if err := n.measure(cfg.Metrics); err != nil {
		return nil, err
	}
	cfg.Duties = append(slices.Clip(cfg.Duties), n.beginTerm)
	if cfg.Peers == nil {
		cfg.Peers = peerv1.UnimplementedPeerServiceServer{}
	}
	cfg.Peers, cfg.ProposeGated = peers{PeerServiceServer: cfg.Peers, n: n}, n.proposeGated
	var err error
	if n.Node, err = node.Open(cfg); err != nil {
		return nil, err
	}
	return n, nil
}

func (n *Node) beginTerm(l *node.Leadership) {
	t := &term{Leadership: l, serving: newServingLeases(l.Opened()), gates: newGateLeases(l.Opened(), stateOf(l))}
	n.latest.Store(t)
	l.Go(func() { n.keepServing(t) })
	l.Go(func() { l.Every(gateDuty, func() { n.forgetSilentInstances(t) }) })
}

// leading returns the term in which this member leads, nil if it doesn't.
func (n *Node) leading() *term {
	if t := n.latest.Load(); t != nil && t.Context().Err() == nil {
		return t
	}
	return nil
}

// peers answers the renewals that other members forward.
type peers struct {
	peerv1.PeerServiceServer
	n *Node
}

// answer answers a member if this one leads.
func (p peers) answer(ctx context.Context, op string, answer func(node.Caller) error) error {
	t := p.n.leading()
	if t == nil {
		return node.NotLeading(op)
	}
	return t.AnswerMember(ctx, op, answer)
}

func (n *Node) measure(m *telemetry.Metrics) (err error) {
	n.gateWait, err = m.Histogram("quorate_gate_wait_duration_seconds",
		"Time that a transition of a partition waited at the leader until no gate lease stood against it.", node.LatencyBounds...)
	if err != nil {
		return err
	}
	return telemetry.Register(m, func() *Node { return n },
		telemetry.Counter("quorate_gate_grants_total", "Gate leases that this member granted as leader.", func(n *Node) uint64 { return n.gateGrants.Load() }),
		telemetry.Gauge("quorate_gates_closed", "Partitions whose gates are closed by this leader, while a transition of them is under way.", func(n *Node) int {
			if t := n.leading(); t != nil {
				return len(t.gates.slots)
			}
			return 0
		}),
	)
}
