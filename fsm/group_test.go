package fsm

import (
	"fmt"
	"testing"

	logv1 "quorate/proto/quorate/log/v1"
)

func setGroupID(id string, atFounding bool) *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_SetGroupId{SetGroupId: &logv1.SetGroupID{Id: id, AtFounding: atFounding}}}
}

// TestMembersCountOnceHeard: who never came holds back no command, but for a first voter of a group that may have older members.
func TestMembersCountOnceHeard(t *testing.T) {
	withLearner := sync("m1", "m2")
	withLearner.GetSyncMembers().GetMembers()[1].Voter = false
	for name, c := range map[string]struct {
		commands []*logv1.Command
		want     uint32
	}{
		"a learner":                     {[]*logv1.Command{withLearner, announce("m1", CommandVersion)}, CommandVersion},
		"a learner that was heard":      {[]*logv1.Command{withLearner, announce("m1", CommandVersion), announce("m2", 2)}, 2},
		"a voter of a group without id": {[]*logv1.Command{sync("m1", "m2"), announce("m1", CommandVersion)}, 1},
		"a voter of a group with an id": {[]*logv1.Command{setGroupID("g", true), sync("m1", "m2"), announce("m1", CommandVersion)}, GroupVersion},
		"everybody":                     {[]*logv1.Command{setGroupID("g", true), sync("m1", "m2")}, 1},
	} {
		s := New()
		apply(t, s, 0, c.commands...)
		if got := s.CommandVersion(); got != c.want {
			t.Errorf("%s: command version %d, want %d", name, got, c.want)
		}
	}
}

func TestOlderMembersHoldTheGroupIDBack(t *testing.T) {
	s := New()
	apply(t, s, 0, sync("m1", "m2"), announce("m1", GroupVersion), announce("m2", GroupVersion-1))
	if refusedAtAdmission(s, setGroupID("g", false)) == nil {
		t.Error("the id is accepted, and m2 would stop at it")
	}
	apply(t, s, 0, announce("m2", GroupVersion))
	if r := refusedAtAdmission(s, setGroupID("g", false)); r != nil {
		t.Error(r)
	}
}

func TestRemovedMembersAreBounded(t *testing.T) {
	s := New()
	apply(t, s, 0, setGroupID("g", true))
	for i := range MaxRemovedMembers + 1 {
		apply(t, s, 0, sync("m1", fmt.Sprint("r", i)))
	}
	before := s.Snapshot()
	apply(t, s, 0, sync("m1"))
	if before.RemovedAt("r0") == 0 || s.RemovedAt("r0") != 0 || s.RemovedAt("r1") == 0 || s.Check() != nil {
		t.Errorf("r0 was removed at %d and now at %d, r1 at %d: %v", before.RemovedAt("r0"), s.RemovedAt("r0"), s.RemovedAt("r1"), s.Check())
	}
}
