package rpc

import (
	"fmt"
	"slices"
	"strings"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/redundancy"
)

const noHealthyServer = ": clients will have no Healthy server"

// outages returns the sets that a publish leaves without a Healthy server. A set that it does not concern is left out however it is: who mends one
// line is not to be asked about another.
func (f fitness) outages(before *fsm.State, draft *quoratev1.Topology, rollouts []*quoratev1.PlannedRollout) []*quoratev1.Outage {
	var found []*quoratev1.Outage
	kept := make(map[string]bool)
	for _, rollout := range rollouts {
		for _, level := range rollout.GetSteps()[0].GetLevels() {
			kept[level.GetServer()] = true
		}
		if !rollout.GetConcerned() {
			continue
		}
		if outage := f.outage(before, fsm.FindSet(draft, rollout.GetSet()), rollout.GetSteps()); outage != nil {
			found = append(found, outage)
		}
	}
	for _, set := range before.CurrentGeneration().GetTopology().GetSets() {
		// Servers that go on under another name of their set keep their clients.
		goesOn := func(s *quoratev1.RedundantServer) bool { return kept[s.GetMember()] }
		if fsm.FindSet(draft, set.GetId()) == nil && !slices.ContainsFunc(set.GetServers(), goesOn) && healthy(best(f.levelsOf(before, set.GetId()))) {
			found = append(found, &quoratev1.Outage{
				Set: set.GetId(), Text: "set " + set.GetId() + " is removed" + noHealthyServer, Detail: "Its servers will have no data.",
			})
		}
	}
	return found
}

// outage says whether the steps of a set leave it without a Healthy server: in the end, or for a time where it had one. Nil if they don't.
func (f fitness) outage(before *fsm.State, set *quoratev1.RedundantSet, steps []*quoratev1.PlannedStep) *quoratev1.Outage {
	was, last := f.levelsOf(before, set.GetId()), steps[len(steps)-1].GetLevels()
	at := func(levels []*quoratev1.PlannedLevel, when string) *quoratev1.Outage {
		return &quoratev1.Outage{
			Set: set.GetId(), Text: causes(before, levels) + noHealthyServer + when, Detail: remains(levels), SwapTo: f.wayOut(before, set.GetId(), levels),
		}
	}
	if !healthy(best(last)) {
		return at(last, until(set, last))
	}
	had := healthy(best(was))
	for _, step := range steps {
		has := healthy(best(step.GetLevels()))
		if had && !has {
			return at(step.GetLevels(), " during the roll-out")
		}
		had = has
	}
	// Nobody stands in before the group has confirmed that the new Primary is gone.
	if primary := primaryIn(last); primary.GetSilent() && healthy(primaryIn(was)) && !fsm.PoliciesOf(set).HotBackupsHealthy {
		return at(last, " until "+best(last).GetServer()+" stands in")
	}
	return nil
}

func healthy(level *quoratev1.PlannedLevel) bool { return level.GetLevel() >= redundancy.Healthy }

// best returns the highest of the levels, nil if there are none.
func best(levels []*quoratev1.PlannedLevel) (found *quoratev1.PlannedLevel) {
	for _, level := range levels {
		if found == nil || level.GetLevel() > found.GetLevel() {
			found = level
		}
	}
	return found
}

// primaryIn returns the level of the Primary, nil if there is none.
func primaryIn(levels []*quoratev1.PlannedLevel) *quoratev1.PlannedLevel {
	for _, level := range levels {
		if level.GetRole() == fsm.RolePrimary {
			return level
		}
	}
	return nil
}

// ailments say what keeps a server in a band from being Healthy.
var ailments = map[string]string{
	redundancy.Unconfirmed.String():     "is cut off from the group",
	redundancy.Recovering.String():      "is Recovering",
	redundancy.NoSource.String():        "has lost a source",
	redundancy.InvalidTopology.String(): "contradicts the topology",
	redundancy.NoData.String():          "has no data",
	redundancy.Maintenance.String():     "is in maintenance",
}

// causes says what is wrong with the servers, with the Primary first.
func causes(before *fsm.State, levels []*quoratev1.PlannedLevel) string {
	var said []string
	if primaryIn(levels) == nil {
		said = append(said, "no server is the Primary")
	}
	for _, level := range levels {
		ailment := ailments[level.GetBand()]
		switch _, declared := before.Maintenance(level.GetServer()); {
		case level.GetSilent():
			ailment = "does not answer"
		case level.GetBand() == redundancy.Maintenance.String() && !declared:
			ailment = "goes into maintenance"
		}
		switch {
		case ailment == "":
		case level.GetRole() == fsm.RolePrimary:
			said = slices.Insert(said, 0, level.GetServer()+" "+ailment)
		default:
			said = append(said, level.GetServer()+" "+ailment)
		}
	}
	return strings.Join(said, ", and ")
}

// until says what ends an outage without a person, empty if nothing does.
func until(set *quoratev1.RedundantSet, levels []*quoratev1.PlannedLevel) string {
	primary, fit := primaryIn(levels), []string{redundancy.Authoritative.String(), redundancy.Isolated.String()}
	switch band := primary.GetBand(); {
	case band == redundancy.Recovering.String():
		return " until " + primary.GetServer() + " has recovered"
	case band == redundancy.InvalidTopology.String() || band == redundancy.NoSource.String():
		return " until that is mended"
	case primary.GetSilent() && fsm.PoliciesOf(set).Automatic && slices.Contains(fit, best(levels).GetBand()):
		return " until the automatic failover"
	}
	return ""
}

// remains says what clients are left with.
func remains(levels []*quoratev1.PlannedLevel) string {
	// Up to here a level says that there is nothing to be believed.
	nothing := uint32(redundancy.InvalidTopology.Value(fsm.RolePrimary))
	switch left := best(levels); {
	case healthy(left):
		return fmt.Sprintf("Then %s is at %d.", left.GetServer(), left.GetLevel())
	case left.GetLevel() > nothing:
		return fmt.Sprintf("The best that is left is %s at %d. Clients that need %d or more get no data.", left.GetServer(), left.GetLevel(), redundancy.Healthy)
	}
	return "No server is left that has data."
}

// wayOut returns a Backup that would be Healthy as the Primary and that the change does not harm. It is empty if there is none, or if the Primary that
// there is would do.
func (f fitness) wayOut(before *fsm.State, set string, after []*quoratev1.PlannedLevel) string {
	spared := func(now *quoratev1.PlannedLevel) bool {
		return healthy(now) && slices.ContainsFunc(after, func(l *quoratev1.PlannedLevel) bool {
			return l.GetServer() == now.GetServer() && !l.GetSilent() && ailments[l.GetBand()] == ""
		})
	}
	if spared(primaryIn(f.levelsOf(before, set))) {
		return ""
	}
	for _, heir := range f.heirs(before, fsm.FindSet(before.CurrentGeneration().GetTopology(), set)) {
		if spared(heir) {
			return heir.GetServer()
		}
	}
	return ""
}
