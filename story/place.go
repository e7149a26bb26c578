package story

import (
	"slices"

	quoratev1 "quorate/proto/quorate/v1"
)

// concerns tells whether an event is about the set and the server that are asked for.
func (f Filter) concerns(event *quoratev1.Event) bool {
	set, server := f.Request.GetSet(), f.Request.GetServer()
	if set == "" && server == "" || event.GetQuorumBack() != nil {
		return true
	}
	inSet, servers := placeOf(event)
	if server != "" && !slices.Contains(servers, server) {
		return false
	}
	if set == "" || slices.Contains(inSet, set) {
		return true
	}
	if inSet != nil {
		return false
	}
	now := slices.IndexFunc(f.Topology.GetSets(), func(s *quoratev1.RedundantSet) bool { return s.GetId() == set })
	return now >= 0 && slices.ContainsFunc(f.Topology.GetSets()[now].GetServers(), func(s *quoratev1.RedundantServer) bool {
		return slices.Contains(servers, s.GetMember())
	})
}

// placeOf returns the sets that an event names, nil if it names none, and the servers.
func placeOf(event *quoratev1.Event) (sets, servers []string) {
	if deed := event.GetDeed(); deed != nil {
		return placeOfDeed(deed)
	}
	switch body := event.GetBody().(type) {
	case *quoratev1.Event_TopologyPublished:
		for _, set := range body.TopologyPublished.GetTopology().GetSets() {
			sets = append(sets, set.GetId())
			for _, server := range set.GetServers() {
				servers = append(servers, server.GetMember())
			}
		}
		return sets, servers
	case *quoratev1.Event_LeaseBegun:
		return []string{body.LeaseBegun.GetSet()}, []string{body.LeaseBegun.GetKey().GetServer()}
	case *quoratev1.Event_LeaseEnded:
		return []string{body.LeaseEnded.GetSet()}, []string{body.LeaseEnded.GetKey().GetServer()}
	case *quoratev1.Event_LeaseAbandoned:
		return []string{body.LeaseAbandoned.GetSet()}, []string{body.LeaseAbandoned.GetKey().GetServer()}
	case *quoratev1.Event_MaintenanceChanged:
		return nil, []string{body.MaintenanceChanged.GetServer()}
	case *quoratev1.Event_MemberChanged:
		return nil, []string{body.MemberChanged.GetId()}
	case *quoratev1.Event_MemberSilent:
		return nil, []string{body.MemberSilent.GetMember()}
	case *quoratev1.Event_MemberBack:
		return nil, []string{body.MemberBack.GetMember()}
	case *quoratev1.Event_GenerationAdopted:
		return nil, []string{body.GenerationAdopted.GetMember()}
	case *quoratev1.Event_RolloutChanged:
		for _, server := range body.RolloutChanged.GetServers() {
			servers = append(servers, server.GetServer())
		}
		return []string{body.RolloutChanged.GetSet()}, servers
	case *quoratev1.Event_ServingAssigned:
		return []string{body.ServingAssigned.GetSet()}, []string{body.ServingAssigned.GetServer()}
	case *quoratev1.Event_ServingReleased:
		return []string{body.ServingReleased.GetSet()}, []string{body.ServingReleased.GetServer()}
	case *quoratev1.Event_SourceDrifted:
		return []string{body.SourceDrifted.GetSet()}, []string{body.SourceDrifted.GetA(), body.SourceDrifted.GetB()}
	case *quoratev1.Event_AlarmRaised:
		return []string{body.AlarmRaised.GetCause().GetSet()}, []string{body.AlarmRaised.GetCause().GetServer()}
	case *quoratev1.Event_AlarmCleared:
		return []string{body.AlarmCleared.GetCause().GetSet()}, []string{body.AlarmCleared.GetCause().GetServer()}
	case *quoratev1.Event_AlarmDelivered:
		return []string{body.AlarmDelivered.GetCause().GetSet()}, []string{body.AlarmDelivered.GetCause().GetServer()}
	case *quoratev1.Event_LevelChanged:
		return []string{body.LevelChanged.GetSet()}, []string{body.LevelChanged.GetServer()}
	}
	return nil, nil
}
