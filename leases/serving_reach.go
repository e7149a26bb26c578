package leases

import (
	"slices"
	"time"

	"quorate/clock"
	"quorate/fsm"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// reachGrace is how long after one server lost a source another must still have had an answer
	// from it: a source that ends closes its connections one after the other.
	reachGrace = 400 * time.Millisecond
	// reachSettle is the head start that doesn't count when a source comes up: the other server may be
	// in the middle of an attempt to connect, and pauses after it.
	reachSettle = 4 * time.Second
)

// reach is what a server said of a source. Readings are of the leader's clock.
type reach struct {
	reached bool
	since   time.Duration
	// answered is when it last asked the source with success, if checked.
	answered time.Duration
	checked  bool
}

func reachOf(req *peerv1.RenewServingRequest, now time.Duration) map[string]reach {
	all := make(map[string]reach, len(req.GetSources()))
	for _, s := range req.GetSources() {
		all[s.GetSource()] = reach{
			reached: s.GetReached(), since: now - s.GetAge().AsDuration(),
			answered: now - s.GetCheckAge().AsDuration(), checked: s.GetCheckAge() != nil,
		}
	}
	return all
}

// proves says whether a source lived on after another server lost it.
func (r reach) proves(lost reach) bool {
	return r.checked && r.answered >= lost.since+reachGrace && (lost.since > r.since || r.answered >= r.since+reachSettle)
}

// advantage returns the sources that one server has and another has lost, if it is fit and has all
// that the other has. That is a strict order, so some server of a set is below no other.
func advantage(better, worse said) (sources []string) {
	if !better.fit {
		return nil
	}
	for id, r := range worse.sources {
		switch has := better.sources[id].reached; {
		case r.reached && !has:
			return nil
		case !r.reached && has:
			sources = append(sources, id)
		}
	}
	return sources
}

// compare tells a server which sources it lacks beside the others of its set, and which it has to
// check because another has lost them.
func (b *servingLeases) compare(resp *peerv1.RenewServingResponse, state *fsm.State, set *quoratev1.RedundantSet, me string, now time.Duration) {
	if len(set.GetSources()) == 0 {
		return
	}
	mine, patience, unheard := b.said[me], clock.Longest(fsm.PoliciesOf(set).LeaseTime), false
	for _, server := range set.GetServers() {
		other, heard := b.said[server.GetMember()]
		right, _ := state.Serving(server.GetMember())
		unheard = unheard || !heard && now-b.opened < patience && !b.hasEnded(string(right.GetFarewellHash()))
		if !heard || now-other.at >= patience || b.hasEnded(other.process) {
			continue
		}
		for _, id := range advantage(other, mine) {
			if mine.lowered || other.sources[id].proves(mine.sources[id]) {
				resp.Lacks = append(resp.Lacks, id)
			}
		}
		for _, id := range advantage(mine, other) {
			if !other.lowered && !mine.sources[id].proves(other.sources[id]) {
				resp.Doubted = append(resp.Doubted, id)
			}
		}
	}
	resp.Lacks = slices.Compact(slices.Sorted(slices.Values(resp.Lacks)))
	resp.Doubted = slices.Compact(slices.Sorted(slices.Values(resp.Doubted)))
	// A change of leader moves no level.
	resp.Compared = !unheard || len(resp.Lacks) > 0
}
