package node

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestTimingOfOnesOwn(t *testing.T) {
	const s = time.Second
	for _, c := range [][2]Timing{
		{LAN.With(0, 0), LAN},
		{WAN.With(0, 0), WAN},
		{LAN.With(3*s, 0), {Heartbeat: 3 * s, LeaderLease: 3 * s, Election: 4 * s, Confirm: 4 * s, RPC: 8 * s, Commit: LAN.Commit}},
		{WAN.With(s/2, s/2), {Heartbeat: s / 2, LeaderLease: s / 2, Election: s / 2, Confirm: WAN.Confirm, RPC: WAN.RPC, Commit: WAN.Commit}},
	} {
		if c[0] != c[1] {
			t.Errorf("got %+v, want %+v", c[0], c[1])
		}
	}
}

func TestRoundTripsLeaveOutWhatIsOldOrOdd(t *testing.T) {
	var r roundTrips
	for _, took := range []time.Duration{90, 90, 90, 10, 500, 12} {
		r.add("m1", took)
	}
	r.add("m2", 5)
	r.add("m3", 70)
	if got := r.longest([]raft.ServerID{"m1", "m2", "m4"}); got != 12 {
		t.Errorf("got %v, want 12ns", got)
	}
}

func TestGraceFollowsRecentStalls(t *testing.T) {
	const ms = time.Millisecond
	s := stalls{interval: 50 * ms}
	want := func(what string, now, grace time.Duration) {
		t.Helper()
		if got := s.grace(now); got != grace {
			t.Errorf("%s: a grace of %v, want %v", what, got, grace)
		}
	}
	want("a little late", 99*ms, 0)
	want("a stall that no look has seen yet", time.Minute, maxGrace)
	s.look(110 * ms)
	for range stallMemory {
		want("a recent stall", s.last, 480*ms)
		s.look(s.last + s.interval)
	}
	want("an old stall", s.last, 0)
}
