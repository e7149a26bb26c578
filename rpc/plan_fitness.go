package rpc

import (
	"cmp"
	"slices"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/redundancy"
)

// fitness is what the members say of themselves now, by their ids: what a plan needs and the replicated state lacks. Who is not in it counts as well.
type fitness map[string]*quoratev1.Member

func fitnessOf(members []*quoratev1.Member) fitness {
	f := make(fitness, len(members))
	for _, m := range members {
		f[m.GetId()] = m
	}
	return f
}

func (f fitness) silent(server string) bool { return f[server] != nil && !f[server].GetReachable() }

// cutOff says that a server answers, and has heard from no leader for so long that its serving lease is over.
func (f fitness) cutOff(server string) bool {
	return f[server].GetLeaderContactAge().AsDuration() > fsm.MaxLeaseTime
}

// absent says that a server takes no turn in a roll-out.
func (f fitness) absent(server string) bool { return f.silent(server) || f.cutOff(server) }

// in says whether a server is in a band now. A witness is in none: it has no data only because it is in no set.
func (f fitness) in(server string, band redundancy.Band) bool {
	return f[server].GetSet() != "" && f[server].GetBand() == band.String()
}

// inputs are those of a server's level in a state, with what ails it now.
func (f fitness) inputs(state *fsm.State, set *quoratev1.RedundantSet, server string) redundancy.Inputs {
	_, maintenance := state.Maintenance(server)
	in := redundancy.Inputs{
		Generation: state.CurrentGeneration().GetNumber(), MidApply: state.MidApply(server), Maintenance: maintenance,
		Recovering: f.in(server, redundancy.Recovering),
	}
	switch {
	case f.in(server, redundancy.NoData) || f[server].GetDiverged():
		in.Fault = redundancy.NotInitialised
	case f.in(server, redundancy.InvalidTopology):
		in.Inconsistencies = []string{"as now"}
	case f.in(server, redundancy.NoSource):
		in.Lacks = []string{"as now"}
	}
	for _, other := range set.GetServers() {
		peer := other.GetMember()
		if peer == server {
			continue
		}
		in.Peers = append(in.Peers, peer)
		unseen := func(p *quoratev1.PeerStatus) bool { return p.GetServer() == peer && !p.GetReachable() }
		if f.silent(peer) || f.in(server, redundancy.Isolated) && slices.ContainsFunc(f[server].GetPeers(), unseen) {
			in.Unreachable = append(in.Unreachable, peer)
		}
	}
	return in
}

// level is what a server advertises in a role, with a lease of at least that kind if it can have one.
func (f fitness) level(state *fsm.State, set *quoratev1.RedundantSet, server *quoratev1.RedundantServer, lease redundancy.Lease) predicted {
	id := server.GetMember()
	if f.silent(id) {
		return predicted{&quoratev1.PlannedLevel{Set: set.GetId(), Server: id, Role: server.GetRole(), Silent: true}, redundancy.NoData}
	}
	in := f.inputs(state, set, id)
	if f.cutOff(id) {
		return evaluate(set, server, in)
	}
	in.Lease = lease
	return plannedLevel(set, server, in)
}

// levelIn is what a server advertises in a state.
func (f fitness) levelIn(state *fsm.State, member string) predicted {
	set, server, _ := state.Server(member)
	if f.standInOf(state, set) == member {
		return f.level(state, set, server, redundancy.StandIn)
	}
	return f.level(state, set, server, redundancy.Confirmed)
}

// levelsOf is what the servers of a set advertise, in the order of the document; nothing if there is no such set.
func (f fitness) levelsOf(state *fsm.State, set string) []*quoratev1.PlannedLevel {
	var planned []*quoratev1.PlannedLevel
	for _, server := range fsm.FindSet(state.CurrentGeneration().GetTopology(), set).GetServers() {
		planned = append(planned, f.levelIn(state, server.GetMember()).PlannedLevel)
	}
	return planned
}

// standInOf returns the Backup that stands in for a Primary that is gone or, in a gateway set, yields; empty if none does. Of
// several that are fit it is the one with the right, or else any: here the first.
func (f fitness) standInOf(state *fsm.State, set *quoratev1.RedundantSet) (standIn string) {
	if set.GetPolicies().GetStandIn() == 0 {
		return ""
	}
	vacant := false
	for _, server := range set.GetServers() {
		level := f.level(state, set, server, redundancy.Confirmed)
		_, holds := state.Serving(server.GetMember())
		if server.GetRole() == fsm.RolePrimary {
			vacant = level.GetSilent() || fsm.IsGateway(set) && level.GetLevel() < redundancy.Healthy
		} else if level.band <= redundancy.Isolated && (standIn == "" || holds) {
			standIn = server.GetMember()
		}
	}
	if !vacant {
		return ""
	}
	return standIn
}

// heirs returns the Backups of a set with the level that each would have as its Primary, the fittest first.
func (f fitness) heirs(state *fsm.State, set *quoratev1.RedundantSet) []*quoratev1.PlannedLevel {
	var heirs []*quoratev1.PlannedLevel
	for _, server := range set.GetServers() {
		if server.GetRole() != fsm.RolePrimary {
			heirs = append(heirs, f.level(state, set, &quoratev1.RedundantServer{Member: server.GetMember(), Role: fsm.RolePrimary}, redundancy.Granted).PlannedLevel)
		}
	}
	slices.SortStableFunc(heirs, func(a, b *quoratev1.PlannedLevel) int { return cmp.Compare(b.GetLevel(), a.GetLevel()) })
	return heirs
}
