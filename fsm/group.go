package fsm

import (
	"fmt"
	"slices"

	logv1 "quorate/proto/quorate/log/v1"
)

// group holds the identity of the group, and who was removed from it. A group has an id only when all its members know command version GroupVersion: what
// came with that version is kept from then on.
type group struct {
	id string
	// upgraded says that the group is older than its id.
	upgraded bool
	// removed is in order of removal. It is replaced and never changed, since snapshots share it.
	removed []*logv1.RemovedMember
}

var groupResource = resource{
	name:     "group",
	commands: []command{ownCommand(GroupVersion, (*application).setGroupID).needing(groupIDVersion)},
	records:  []record{recordOf((*State).writeGroup, (*State).restoreGroup)},
	digest: func(s *State, d *digester) {
		if d.section(14, s.group.id != "") {
			d.message(s.group.record())
		}
	},
	check: (*State).checkGroup,
}

// groupIDVersion lets founders set the id before anybody has announced a version: they have told
// each other theirs.
func groupIDVersion(c *logv1.Command) uint32 {
	if c.GetSetGroupId().GetAtFounding() {
		return 1
	}
	return GroupVersion
}

// setGroupID gives the group its id, once.
func (a *application) setGroupID(c *logv1.SetGroupID) (*logv1.Outcome, *Refusal) {
	switch {
	case !validID(c.GetId()):
		return nil, invalid(ReasonInvalidMembers, "id", "%s is no group id: %s", quote(c.GetId()), idForm)
	case a.group.id == "":
		a.group.id, a.group.upgraded = c.GetId(), !c.GetAtFounding()
	case a.group.id != c.GetId():
		return nil, invalid(ReasonInvalidMembers, "id", "the group has the id %s", a.group.id)
	}
	return done(), nil
}

// noteRemoved lists a member as removed. The oldest beyond MaxRemovedMembers is forgotten.
func (a *application) noteRemoved(id string) {
	if a.group.id == "" {
		return
	}
	kept := a.group.removed[max(len(a.group.removed)+1-MaxRemovedMembers, 0):]
	a.group.removed = append(slices.Clip(kept), &logv1.RemovedMember{Id: id, Revision: a.clock.revision})
}

// forgetRemoved takes a member off the list, since it was added again.
func (s *State) forgetRemoved(id string) {
	s.group.removed = slices.DeleteFunc(slices.Clone(s.group.removed), func(r *logv1.RemovedMember) bool { return r.GetId() == id })
}

// GroupID returns the id of the group, empty while it has none.
func (s *State) GroupID() string { return s.group.id }

// GroupUpgraded says whether the group was given its id at an upgrade, and not at its founding.
func (s *State) GroupUpgraded() bool { return s.group.upgraded }

// RemovedAt returns the revision at which a member was removed, 0 if it wasn't or was added again.
func (s *State) RemovedAt(id string) uint64 {
	for _, r := range s.group.removed {
		if r.GetId() == id {
			return r.GetRevision()
		}
	}
	return 0
}

func (g group) record() *logv1.GroupRecord {
	return &logv1.GroupRecord{Id: g.id, Upgraded: g.upgraded, Removed: g.removed}
}

func (s *State) writeGroup(put func(*logv1.GroupRecord)) {
	if s.group.id != "" {
		put(s.group.record())
	}
}

func (s *State) restoreGroup(r *logv1.GroupRecord) error {
	if s.group.id != "" {
		return errRecordTwice
	}
	s.group = group{id: r.GetId(), upgraded: r.GetUpgraded(), removed: r.GetRemoved()}
	return nil
}

// checkGroup is the invariant of the group.
func (s *State) checkGroup() error {
	g := s.group
	if !validID(g.id) && (g.id != "" || g.upgraded || len(g.removed) > 0) {
		return fmt.Errorf("%q is no group id", g.id)
	}
	if len(g.removed) > MaxRemovedMembers {
		return fmt.Errorf("%d removed members are more than the %d kept", len(g.removed), MaxRemovedMembers)
	}
	for _, r := range g.removed {
		if m, ok := s.Member(r.GetId()); ok && !Departed(m) || r.GetRevision() == 0 || r.GetRevision() > s.clock.revision {
			return fmt.Errorf("member %q is in the group, or was not removed at revision %d", r.GetId(), r.GetRevision())
		}
	}
	return nil
}
