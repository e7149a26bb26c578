package leases

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/clock"
	"quorate/fsm"
)

// gateEnd is for how long after the grant a lease may be used, by the leader's clock.
func gateEnd(ttl time.Duration) time.Duration { return clock.Longest(ttl) }

// gateOverhang is for how long a lease may be used after the state machine takes it for over. What that computes from a log can't change, so the
// leader waits for the rest before it gives its word.
func gateOverhang(ttl time.Duration) time.Duration { return gateEnd(ttl) - fsm.GateEnd(ttl) }

// earlierLeases is for how long the leases of earlier leaders may last, given the state in which a term was opened.
func earlierLeases(state *fsm.State) time.Duration {
	longest := gateEnd(state.GateTTL())
	former, since := state.FormerGateTTL()
	// A TTL before the former one is forgotten once only its overhang is left.
	if left := max(gateEnd(former), gateOverhang(fsm.MaxGateTTL)) - since; former > 0 {
		return max(longest, left)
	}
	return longest
}

// lostWritesEnded says whether all writes have ended that instances which are gone without a word may have let in.
func lostWritesEnded(state *fsm.State, barrier time.Duration) bool {
	ttl := state.GateTTL()
	if former, _ := state.FormerGateTTL(); former > 0 {
		ttl = fsm.MaxGateTTL // Which one those instances had is not recorded.
	}
	since, ever := state.Undrained()
	return !ever || since >= barrier+gateOverhang(ttl)
}

// writeTimeout is how long a write may take by its instance's clock, so that it ends before any barrier does by the leader's.
func writeTimeout(state *fsm.State) *durationpb.Duration {
	return durationpb.New(clock.Shortest(state.PartitionSettings().GetMinDrainBarrier().AsDuration()))
}
