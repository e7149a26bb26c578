package rpc

import (
	"slices"
	"time"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// cutoverGrace is how long after its drain barrier a cutover may take before it counts as stuck.
const cutoverGrace = 30 * time.Second

// concernsOf gathers what may be wrong outside the set that was asked for, which is empty for all.
func concernsOf(state *fsm.State, members []*quoratev1.Member, asked string, now time.Time) *quoratev1.Concerns {
	c := &quoratev1.Concerns{}
	for _, a := range state.Adapters() {
		if a.GetState() == quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE || a.GetSuspect() && a.GetState() != quoratev1.AdapterState_ADAPTER_STATE_PLANNED {
			c.Adapters = append(c.Adapters, &quoratev1.Adapter{
				Name: a.GetName(), State: a.GetState(), Since: a.GetSince(), Unreachable: a.GetUnreachable(), Silent: a.GetSilent(), Suspect: a.GetSuspect(),
				Devices: a.GetDevices(),
			})
		}
	}
	if slices.ContainsFunc(members, func(m *quoratev1.Member) bool { return !m.GetReachable() || len(m.GetUnhealthyOrigins()) > 0 }) {
		for _, registered := range state.Origins() {
			if o := registered.GetOrigin(); o.Enabled == nil || o.GetEnabled() {
				c.Origins = append(c.Origins, &quoratev1.Origin{Id: o.GetId(), Place: o.GetPlace(), Members: o.GetMembers()})
			}
		}
	}
	c.StuckMigrations, c.LongestStuck = state.StuckCutovers(now.Add(-cutoverGrace))
	c.RolloutsPublished = rolloutsPublished(state)
	if asked == "" {
		return c
	}
	for _, set := range state.CurrentGeneration().GetTopology().GetSets() {
		if r, ok := state.Rollout(set.GetId()); ok && set.GetId() != asked && r.GetState() != quoratev1.RolloutState_ROLLOUT_STATE_DONE {
			c.OtherRollouts = append(c.OtherRollouts, r)
		}
	}
	for _, m := range state.AllMaintenance() {
		if set, _, _ := state.Server(m.GetServer()); set.GetId() != asked {
			c.OtherMaintenance = append(c.OtherMaintenance, m)
		}
	}
	return c
}

// rolloutsPublished is when the running roll-outs began. That may be generations ago.
func rolloutsPublished(state *fsm.State) (published []*quoratev1.RolloutPublished) {
	for _, r := range state.Rollouts() {
		if g, _ := state.Generation(r.GetGeneration()); r.GetState() == quoratev1.RolloutState_ROLLOUT_STATE_RUNNING && g.GetPublishedAt() != nil {
			published = append(published, &quoratev1.RolloutPublished{Set: r.GetSet(), At: g.GetPublishedAt()})
		}
	}
	return published
}
