package leases

import (
	"fmt"
	"testing"
	"time"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// TestSilentInstancesOfAFullQuotaAreForgottenSooner: only those that are silent, and only of that owner.
func TestSilentInstancesOfAFullQuotaAreForgottenSooner(t *testing.T) {
	if crowdedForget < 2*gateEnd(fsm.MaxGateTTL) {
		t.Errorf("%v of silence is too near the longest lease", crowdedForget)
	}
	b := newGateFixture(t)
	b.apply(&logv1.Command{Body: &logv1.Command_SyncMembers{SyncMembers: &logv1.SyncMembers{
		Members: []*logv1.SyncMembers_Member{{Id: "m1", RaftAddress: "m1:1", Voter: true}},
	}}})
	announce := func(version uint32) {
		b.apply(&logv1.Command{Body: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Id: "m1", CommandVersion: version}}})
	}
	register := func(i int) {
		id := fmt.Sprint("v", i)
		b.apply(&logv1.Command{RequestId: id, Actor: &quoratev1.Actor{Name: "vera", Role: "viewer"},
			Body: &logv1.Command_RegisterInstance{RegisterInstance: &logv1.RegisterInstance{Id: id, Session: gateSession}}})
	}
	forgotten := func(when string, now time.Duration, want int) {
		t.Helper()
		if got := b.silent(b.state, now); len(got) != want {
			t.Errorf("%s: %d are forgotten after %v, want %d: %v", when, len(got), now, want, got)
		}
	}
	announce(fsm.AccessVersion)
	for i := range fsm.MaxViewerInstances - 1 {
		register(i)
	}
	forgotten("with room", instanceForget, 0)
	register(fsm.MaxViewerInstances)
	b.hear(fsm.InstanceSession{ID: "v0", Session: gateSession}, &quoratev1.RenewGateRequest{}, 3, crowdedForget)
	forgotten("without room", crowdedForget, 0)
	forgotten("without room", crowdedForget+1, fsm.MaxViewerInstances-1)
	announce(fsm.AccessVersion - 1)
	forgotten("before there were quotas", instanceForget, 0)
}

// TestAHolderCannotProlongTheWait: one that goes on renewing and acknowledges nothing holds a
// transition up for the lease that it had, and for none of those that it gets meanwhile.
func TestAHolderCannotProlongTheWait(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newGateFixture(t)
		b.ask(0, 0, 0)
		began, done := time.Now(), b.closing("p1")
		pendingStill(t, done)
		for range 100 {
			b.ask(0, 0, 0)
			select {
			case err := <-done:
				if took := time.Since(began); err != nil || took != gateEnd(fsm.DefaultGateTTL) {
					t.Errorf("closed after %v: %v", took, err)
				}
				return
			case <-time.After(fsm.DefaultGateTTL / 4):
			}
		}
		t.Error("the gates are not closed")
	})
}
