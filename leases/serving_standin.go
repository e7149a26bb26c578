package leases

import (
	"time"

	"quorate/clock"
	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// mayStandIn says why a Backup may not stand in; empty if it may. The time is after which that may change by itself, 0 if it isn't known.
func (b *servingLeases) mayStandIn(state *fsm.State, set *quoratev1.RedundantSet, me string, now time.Duration) (string, time.Duration) {
	switch {
	case fsm.PoliciesOf(set).StandIn == 0 || primaryOf(set) == "":
		return "the set has no stand-in", 0
	case fsm.IsGateway(set):
		return b.mayStandInPromptly(state, set, me, now)
	}
	return b.mayStandInByVotes(state, set, me, now), 0
}

func (b *servingLeases) mayStandInByVotes(state *fsm.State, set *quoratev1.RedundantSet, me string, now time.Duration) string {
	primary := primaryOf(set)
	gone := b.unreachable(state, primary, 0, now)
	if right, ok := state.Serving(me); ok && right.GetStandIn() && right.GetSet() == set.GetId() {
		p := b.said[primary]
		back := p.wants && now-p.at <= servingFresh && !gone
		// It steps down only for what this leader granted it: then its word that it did is certain.
		if g := b.grants[me]; back && g.end > 0 {
			return primary + " is back"
		}
		return ""
	}
	if !gone {
		return "most voters can reach " + primary
	}
	return ""
}

// unreachable says whether most voters have seen a server unreachable for at least that long.
func (b *servingLeases) unreachable(state *fsm.State, server string, least, now time.Duration) bool {
	voters, votes := 0, 0
	for _, m := range state.Members() {
		if !m.GetVoter() {
			continue
		}
		voters++
		s, ok := b.said[m.GetId()]
		if !ok || now-s.at > servingFresh {
			continue
		}
		if age, ok := s.unreachable[server]; ok && age+now-s.at >= least {
			votes++
		}
	}
	return votes > voters/2
}

// mayStandInPromptly says why a Backup of a gateway set may not stand in, empty if it may, and for
// how long that is so at most if nobody asks meanwhile. It goes by what the Primary itself says or
// fails to say, and by no probe. Whether the Primary's lease is over is for claim to see.
func (b *servingLeases) mayStandInPromptly(state *fsm.State, set *quoratev1.RedundantSet, me string, now time.Duration) (string, time.Duration) {
	primary, patience := primaryOf(set), clock.Longest(fsm.PoliciesOf(set).LeaseTime)
	p := b.said[primary]
	current := p.generation == state.CurrentGeneration().GetNumber()
	if right, ok := state.Serving(me); ok && right.GetStandIn() && right.GetSet() == set.GetId() {
		// A Primary is back once it has been asking for a while, so that a flapping link moves little.
		back := current && p.wants && now-p.at < patience && p.at-p.since >= patience && !b.hasEnded(p.process)
		// It steps down only for what this leader granted it: then its word that it did is certain.
		if back && b.grants[me].end > 0 {
			return primary + " is back", p.at + patience - now
		}
		return "", 0
	}
	right, holds := state.Serving(primary)
	if current && !p.wants || b.hasEnded(p.process) || b.hasEnded(string(right.GetFarewellHash())) {
		return "", 0
	}
	silentSince := b.opened
	switch {
	case current:
		silentSince = p.at
	case !holds:
		// It may be about to ask for the first time.
		silentSince = b.said[me].generationSince
	}
	if wait := silentSince + patience - now; wait > 0 {
		return primary + " serves, or is about to", wait
	}
	return "", 0
}
