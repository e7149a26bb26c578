//go:build upgrade

package devgroup

import (
	"flag"
	"os"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

var released = flag.String("released", "", "the quorate command of the last release; `make test-upgrade` builds it")

// TestUpgradeFromTheRelease has every member lead at each step of an upgrade, with a step back and a lost disk on the way.
func TestUpgradeFromTheRelease(t *testing.T) {
	today, o := builtForTest(t), newOperator(t, *released)
	step := func(name, member, binary string) {
		t.Log(name)
		o.options.Binary = binary
		o.start(member)
		o.must(o.Ready(o.ctx, member))
		for _, leader := range o.Members {
			o.until(leader.ID, "member transfer "+leader.ID, "leader is "+leader.ID)
			for _, at := range o.Members {
				o.create(at.ID, name+leader.ID+at.ID)
				o.allHave(name + leader.ID + at.ID)
			}
		}
	}
	o.kill("m1")
	step("first", "m1", today)
	o.kill("m1")
	step("back", "m1", *released)
	o.kill("m1")
	o.must(os.RemoveAll(o.disk("m1")))
	step("lost", "m1", today)
	o.kill("m2")
	step("second", "m2", today)
	if id := o.agreed(); id != "" {
		t.Fatalf("the group has the id %s, and m3 is not upgraded", id)
	}
	o.kill("m3")
	step("third", "m3", today)
	if o.agreed() == "" {
		t.Error("the upgraded group has no id")
	}
}

// agreed waits until all members have the same digest of what there is now, and returns the id of the group.
func (o operator) agreed() (group string) {
	m1 := quoratev1.NewMemberServiceClient(dialAll(o.t, o.Members)[0])
	var now uint64
	testkit.Eventually(o.t, "the digests are equal", func() bool {
		list, err := m1.ListMembers(o.ctx, &quoratev1.ListMembersRequest{})
		if now == 0 {
			now = list.GetHeader().GetRevision()
		}
		for _, m := range list.GetMembers() {
			first := list.GetMembers()[0]
			if group = first.GetGroupId(); m.GetDigestRevision() < now || m.GetDigest() != first.GetDigest() || m.GetGroupId() != group {
				return false
			}
		}
		return err == nil
	})
	return group
}
