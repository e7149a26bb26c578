package fsm

import (
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// instanceOwner is whom an instance belongs to. A person, a proxy and a member of one name are three
// owners. A person stays the same one with another role, and everybody with a renewed certificate.
type instanceOwner struct{ name, kind string }

func instanceOwnerOf(who *quoratev1.Actor) instanceOwner {
	if who.GetRole() == "viewer" || operates(who) {
		return instanceOwner{who.GetName(), "person"}
	}
	return instanceOwner{who.GetName(), who.GetRole()}
}

// operates says whether somebody is an operator or more.
func operates(who *quoratev1.Actor) bool {
	return who.GetRole() == "operator" || who.GetRole() == roleAdministrator
}

// instanceQuota is how many instances somebody may have.
func instanceQuota(who *quoratev1.Actor) int {
	switch {
	case operates(who):
		return MaxInstances
	case who.GetRole() == "proxy":
		return MaxProxyInstances
	}
	return MaxViewerInstances
}

// owns says whether an instance is somebody's. Before AccessVersion the name alone decides.
func (s *State) owns(who *quoratev1.Actor, i instance) bool {
	has := i.record.GetActor()
	return instanceOwnerOf(who) == instanceOwnerOf(has) || who.GetName() == has.GetName() && s.CommandVersion() < AccessVersion
}

// checkInstanceQuota refuses somebody who may not have one more instance.
func (s *State) checkInstanceQuota(who *quoratev1.Actor) *Refusal {
	quota := instanceQuota(who)
	if s.InstanceCount() < quota || s.CommandVersion() < AccessVersion {
		return nil
	}
	owner, has := instanceOwnerOf(who), 0
	for _, i := range s.instances.byID.All() {
		if instanceOwnerOf(i.record.GetActor()) == owner {
			has++
		}
	}
	if has < quota {
		return nil
	}
	wayOut := "use a certificate of the role proxy"
	if quota == MaxProxyInstances {
		wayOut = "use a certificate of another name"
	}
	return refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyInstances, "",
		"%s %s has %d instances and may have %d: %s, or have an operator remove some", who.GetRole(), quote(who.GetName()), has, quota, wayOut)
}

// CheckHolder is CheckInstance for a caller: from AccessVersion on, the session of somebody else's
// instance is of use to operators alone. Anybody else is refused as a run that was replaced is, so
// that his gate does the same about it, and learns nothing of whether the session was right.
func (s *State) CheckHolder(who *quoratev1.Actor, id, session string) *Refusal {
	known, ok := s.instances.byID.Get(id)
	if ok && !operates(who) && !s.owns(who, known) && s.CommandVersion() >= AccessVersion {
		return refuse(logv1.Kind_KIND_PRECONDITION, ReasonStaleSession, "session", "instance %s is registered by somebody else", quote(id))
	}
	return s.CheckInstance(id, session)
}

// CrowdedInstances returns the ids of the instances whose owners have used up their quota.
func (s *State) CrowdedInstances() map[string]bool {
	if s.CommandVersion() < AccessVersion {
		return nil
	}
	counts := map[instanceOwner]int{}
	for _, i := range s.instances.byID.All() {
		counts[instanceOwnerOf(i.record.GetActor())]++
	}
	crowded := map[string]bool{}
	for id, i := range s.instances.byID.All() {
		if who := i.record.GetActor(); counts[instanceOwnerOf(who)] >= instanceQuota(who) {
			crowded[id] = true
		}
	}
	return crowded
}
