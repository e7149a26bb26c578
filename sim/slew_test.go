package sim

import (
	"testing"
	"time"

	"quorate/testkit"
)

// chrony is the most by which chrony slews a clock unless it is told otherwise (maxslewrate, 83,333 ppm). It is written out, so that these tests don't
// follow the margin that they check.
const chrony = 0.083333

// TestSlowPrimaryUnderAFastLeader cuts off a Primary whose clock is slewed back while all others are slewed forward, and gives its role to another server.
func TestSlowPrimaryUnderAFastLeader(t *testing.T) {
	for name, leader := range map[string]string{"the leader that granted the lease": "m3", "a new leader": "m2"} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				f := startFleet(t, 3, NoMutant).slewApart("m1")
				f.publish("m1", nil)
				f.levels(10*time.Second, 255, 100)
				lead(t, f.World, "m3")
				time.Sleep(3 * time.Second)
				f.cutOff("m1")
				lead(t, f.World, leader)
				f.publish("m2", nil)
				f.handedTo("m2")
			})
		})
	}
}

// slewApart slews one member's clock back and all others forward. That uses the margin up, so that it hides no broken rule.
func (f *fleet) slewApart(slow string) *fleet {
	for _, id := range f.IDs() {
		f.Clock(id).SetRate(1 + chrony)
	}
	f.Clock(slow).SetRate(1 - chrony)
	return f
}

// lead makes a member the leader.
func lead(t *testing.T, w *World, id string) {
	t.Helper()
	time.Sleep(w.Timing.Heartbeat / 2) // A leader hands over only to who has answered a heartbeat.
	if w.Node(id).IsLeader() {
		return
	}
	if _, err := w.Node(id).TransferLeadership(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	if !Until(5*time.Second, w.Node(id).IsLeader) {
		t.Fatalf("%s doesn't lead", id)
	}
}

// slowInstance slews the members' clocks forward, and starts an instance whose clock is slewed back. It returns when that has its first lease.
func slowInstance(t *testing.T, r *partitionRun) *instance {
	t.Helper()
	for _, id := range r.world.IDs() {
		r.world.Clock(id).SetRate(1 + chrony)
	}
	i, err := startInstance(r.ctx, r.world, "slow", NewClock(0, 1-chrony, 0), NoGateMutant)
	if err != nil {
		t.Fatal(err)
	}
	r.instances = append(r.instances, i)
	if !Until(time.Second, func() bool { return i.gate.Stats().Lease > 0 }) {
		t.Fatal("no lease")
	}
	return i
}

// TestSlowGateUnderAFastLeader cuts an instance off under its first lease, which is granted at once: no wait at the leader adds to the margin.
func TestSlowGateUnderAFastLeader(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := startGates(t, NoGateMutant)
		slow := slowInstance(t, r)
		r.enter(t, slow, "placed")
		r.cutOff(slow.id, r.world.IDs())
		if !r.enter(t, slow, "placed") {
			t.Fatal("it doesn't answer from memory")
		}
		// The question that waits at the leader would get a later lease, which never arrives. The next leader has only the margin to go by.
		r.world.Kill(r.world.Leader(time.Second))
		r.place(t, "first", "b2")
		if left := slow.gate.Stats().Lease; left > 0 {
			t.Errorf("the partition has moved, and the lease lasts for another %v", left)
		}
	})
}

func TestSlowWriteEndsBeforeAFastBarrier(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		slow := slowInstance(t, startGates(t, NoGateMutant))
		write, barrier := slow.gate.Stats().WriteTimeout.Seconds()/(1-chrony), simBarrier.Seconds()/(1+chrony)
		if write > barrier || write < 0.99*barrier {
			t.Errorf("a write may take %.3f s, and the barrier is over after %.3f s", write, barrier)
		}
	})
}
