package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// sourceID is the one source of a gateway set here.
const sourceID = "plc"

// cable is a server's way to the source of its set, as redundancy.Sources.
type cable struct {
	mu sync.Mutex
	// dead says that the source doesn't answer, and lost that the server has noticed.
	dead, lost bool
	since      time.Time
	changed    func()
}

func (c *cable) set(dead, lost bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if lost != c.lost {
		c.since = time.Now()
	}
	if c.dead, c.lost = dead, lost; c.changed != nil {
		c.changed()
	}
}

// Reach implements redundancy.Sources.
func (c *cable) Reach() []*peerv1.SourceReach {
	c.mu.Lock()
	defer c.mu.Unlock()
	return []*peerv1.SourceReach{{Source: sourceID, Reached: !c.lost, Age: durationpb.New(time.Since(c.since))}}
}

// Answers implements redundancy.Sources.
func (c *cable) Answers(context.Context, string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.dead
}

// Subscribe implements redundancy.Sources.
func (c *cable) Subscribe(fn func()) (cancel func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changed = fn
	return func() {}
}

// Crash kills a member, and has its guard tell its farewell to the others.
func (s *Servers) Crash(id string) {
	server := s.get(id)
	s.Kill(id)
	if server != nil {
		s.bid(server.manager.Farewell())
	}
}

func (s *Servers) bid(farewell []byte) {
	for _, id := range s.world.IDs() {
		if other := s.get(id); other != nil {
			other.manager.Bid(farewell)
		}
	}
}

// Stop lets a server resign, and then ends its member.
func (s *Servers) Stop(id string) {
	if server := s.get(id); server != nil {
		server.manager.Resign(context.Background())
	}
	s.Kill(id)
}

// makeGateway gives a set a source, and a lease time if that isn't 0.
func makeGateway(set *quoratev1.RedundantSet, leaseTime time.Duration) {
	set.Sources = []*quoratev1.Source{{Id: sourceID, Urls: []string{"opc.tcp://plc:4840"}}}
	if leaseTime != 0 {
		set.Policies.LeaseTime = durationpb.New(leaseTime)
	}
}

// withGateways makes most sets of a topology gateway sets, of any lease time.
func withGateways(rng *rand.Rand, t *quoratev1.Topology) {
	for _, set := range t.GetSets() {
		if rng.IntN(6) > 0 {
			makeGateway(set, []time.Duration{0, time.Second, 2500 * time.Millisecond}[rng.IntN(3)])
			set.Policies.StandIn = 210
		}
	}
}

// gatewayFault makes a server yield, or end with a farewell, and heals that.
func (r *servingRun) gatewayFault(rng *rand.Rand) {
	victim, length, kind := r.victim(rng), time.Duration(rng.Int64N(int64(r.Calm))), rng.IntN(4)
	r.Trace("gateway fault %d on %s for %v", kind, victim, length)
	server := r.servers.get(victim)
	switch {
	case server == nil:
	case kind == 0:
		r.servers.Crash(victim)
	case kind == 1:
		r.servers.Stop(victim)
	case kind == 2:
		server.cable.set(true, true)
		defer server.cable.set(false, false)
	default:
		// The farewell comes when the next process has the right.
		r.servers.Kill(victim)
		r.heal(rng)
		r.pause(length)
		r.servers.bid(server.manager.Farewell())
	}
	r.pause(length)
	r.heal(rng)
}

func publishing(request string, expected uint64, t *quoratev1.Topology) *logv1.Command {
	c := fsm.PublishCommand(&logv1.PublishTopology{ExpectedGeneration: expected, Topology: t})
	c.RequestId, c.Actor = request, &quoratev1.Actor{Name: "sim", Role: "administrator"}
	return c
}
