package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	"quorate/testkit"
)

// startGates starts a group with partitions and instances, and no writers: the test is to do everything itself.
func startGates(t *testing.T, mutant GateMutant) *partitionRun {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := &partitionRun{
		PartitionScenario: PartitionScenario{Mutant: mutant, Trace: t.Logf}, world: NewWorld(3, node.LAN, node.Limits{}), ctx: ctx, ledger: NewLedger(),
		stop: make(chan struct{}),
	}
	r.world.Logger = logger()
	for _, id := range r.world.IDs() {
		if err := r.world.Start(id, NewClock(0, 1, 0)); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		cancel()
		r.closeInstances()
		if err := r.world.Close(); err != nil {
			t.Error(err)
		}
	})
	if !r.world.Ready(10 * time.Second) {
		t.Fatal("not ready")
	}
	if err := r.prepare(rand.New(rand.NewPCG(1, 1))); err != nil {
		t.Fatal(err)
	}
	// The leader is new as well, and waits until leases of an earlier one, which there was none, have run out.
	time.Sleep(2 * fsm.DefaultGateTTL)
	for _, i := range r.instances {
		if i.gate.Stats().Lease < fsm.DefaultGateTTL/4 {
			t.Fatalf("%s has no lease", i.id)
		}
	}
	return r
}

// enter lets one write in from an instance's gate, and says whether it was answered from memory.
func (r *partitionRun) enter(t *testing.T, i *instance, partition string) (fromMemory bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, attemptTimeout)
	defer cancel()
	hits, began := i.gate.Stats().Hits, time.Now()
	pass, err := i.gate.Enter(ctx, partition)
	if err != nil {
		return false
	}
	r.ledger.Checked(i.id, partition, Answer{Epoch: pass.Epoch, Owner: pass.Placement}, began, time.Now())
	pass.Done()
	return i.gate.Stats().Hits > hits
}

// askOn lets writes in from an instance's gate, one after the other, until the function that it returns is called.
func (r *partitionRun) askOn(t *testing.T, i *instance) (stop func()) {
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-stopped:
				return
			case <-time.After(5 * time.Millisecond):
				r.enter(t, i, "placed")
			}
		}
	}()
	return func() {
		close(stopped)
		<-done
	}
}

// place gives the partition "placed" another owner, and returns how long that took.
func (r *partitionRun) place(t *testing.T, request, to string) time.Duration {
	t.Helper()
	m := mover{run: r, id: "placed", name: request}
	began := time.Now()
	if _, refused := m.step(&logv1.Command{Body: &logv1.Command_SetPlacement{SetPlacement: &logv1.SetPlacement{Partition: "placed", Placement: to}}}); refused != nil {
		t.Fatal(refused)
	}
	return time.Since(began)
}

// toldTooLate says whether some check was told an epoch that had ended before it began.
func toldTooLate(problems []string) bool {
	return slices.ContainsFunc(problems, func(p string) bool { return strings.Contains(p, "by a check that began") })
}

// TestGatesAnswerFromMemory shows the course of things without faults: a transition takes two round trips, and no partition is asked for twice.
func TestGatesAnswerFromMemory(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := startGates(t, NoGateMutant)
		for _, i := range r.instances {
			r.enter(t, i, "placed")
			if !r.enter(t, i, "placed") {
				t.Errorf("%s asks for what it was told", i.id)
			}
		}
		if took := r.place(t, "first", "b2"); took > 100*time.Millisecond {
			t.Errorf("a transition took %v", took)
		}
		time.Sleep(100 * time.Millisecond)
		for _, i := range r.instances {
			r.enter(t, i, "placed")
			if !r.enter(t, i, "placed") {
				t.Errorf("%s asks for what it was told", i.id)
			}
		}
		for _, p := range r.ledger.Problems() {
			t.Error(p)
		}
	})
}

// TestTransitionWaitsForALostInstance cuts an instance off: the next transition waits until its lease has run out and no longer, and those after it
// don't wait.
func TestTransitionWaitsForALostInstance(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := startGates(t, NoGateMutant)
		lost := r.instances[0]
		r.enter(t, lost, "placed")
		r.cutOff(lost.id, r.world.IDs())
		began := time.Now()
		took := r.place(t, "first", "b2")
		if took < time.Second || took > fsm.DefaultGateTTL+fsm.DefaultGateTTL/5 {
			t.Errorf("the transition took %v", took)
		}
		if r.enter(t, lost, "placed") {
			t.Errorf("%s still answers from memory after %v", lost.id, time.Since(began))
		}
		if took := r.place(t, "second", "b3"); took > 100*time.Millisecond {
			t.Errorf("the second transition took %v", took)
		}
		for _, p := range r.ledger.Problems() {
			t.Error(p)
		}
	})
}

// TestGateLeaseIsCountedFromBeforeAsking lets the answers to an instance take 400 ms, and then cuts it off while a partition gets another owner. Where one of its
// questions waits at the leader, that one tells it in time; so it is cut off at other moments of a renewal, too.
func TestGateLeaseIsCountedFromBeforeAsking(t *testing.T) {
	for _, mutant := range []GateMutant{NoGateMutant, GateCountedFromAnswer} {
		caught := 0
		for moment := range 10 {
			testkit.Bubble(t, func(t *testing.T) {
				r := startGates(t, mutant)
				lost := r.instances[0]
				lost.clock.SetRate(1 - chrony) // Or the margin for clocks would hide the mutant.
				for _, id := range r.world.IDs() {
					r.world.Clock(id).SetRate(1 + chrony)
					r.world.Network.Slow(id, lost.id, 400*time.Millisecond, 0)
				}
				time.Sleep(10 * time.Second)
				r.enter(t, lost, "placed")
				time.Sleep(3 * time.Second)
				// The moments count from a renewal, so that they cover all of the next one.
				left := lost.gate.Stats().Lease
				if !Until(5*time.Second, func() bool {
					before := left
					left = lost.gate.Stats().Lease
					return left > before
				}) {
					t.Fatal("the lease is not renewed")
				}
				time.Sleep(time.Duration(moment) * 100 * time.Millisecond)
				// It gets what is on its way, and is not heard any more.
				for _, id := range r.world.IDs() {
					r.world.Network.Cut(lost.id, id)
				}
				asking := r.askOn(t, lost)
				r.place(t, "first", "b2")
				time.Sleep(time.Second)
				asking()
				if toldTooLate(r.ledger.Problems()) {
					caught++
				}
			})
		}
		t.Logf("mutant %d: an answer of before the transition at %d of 10 moments", mutant, caught)
		if mutant == NoGateMutant && caught > 0 || mutant != NoGateMutant && caught == 0 {
			t.Errorf("mutant %d: an answer of before the transition at %d of 10 moments", mutant, caught)
		}
	}
}

// TestNewLeaderWaitsForOlderLeases kills the leader, whose successor can't know of the leases that it granted.
func TestNewLeaderWaitsForOlderLeases(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := startGates(t, NoGateMutant)
		lost := r.instances[0]
		r.enter(t, lost, "placed")
		r.cutOff(lost.id, r.world.IDs())
		granted := time.Now()
		r.world.Kill(r.world.Leader(time.Second))
		asking := r.askOn(t, lost)
		r.place(t, "first", "b2")
		if took := time.Since(granted); took < fsm.DefaultGateTTL || took > 4*time.Second {
			t.Errorf("the transition came %v after the last lease", took)
		}
		time.Sleep(time.Second)
		asking()
		for _, p := range r.ledger.Problems() {
			t.Error(p)
		}
	})
}

// TestNobodyWaitsWithoutInstances shows that a group which never had an instance makes transitions at once, also under a new leader.
func TestNobodyWaitsWithoutInstances(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		propose(t, w.Node("m1"), withID("c", &logv1.Command{Body: &logv1.Command_CreatePartitions{CreatePartitions: &logv1.CreatePartitions{
			Ids: []string{"p"}, Placement: "b1",
		}}}))
		if _, err := w.Node(w.Leader(time.Second)).TransferLeadership(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		propose(t, w.Node(w.Leader(time.Second)), withID("s", &logv1.Command{Body: &logv1.Command_SetPlacement{SetPlacement: &logv1.SetPlacement{
			Partition: "p", Placement: "b2",
		}}}))
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the transition took %v", took)
		}
	})
}

// TestZombieDelaysEarlyCompletion takes an instance for dead while it goes on: what it lets in for as long as its lease lasts can be in flight for one
// barrier more. Found by TestNoMisplacedWrite.
func TestZombieDelaysEarlyCompletion(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := startGates(t, NoGateMutant)
		for _, i := range r.instances {
			r.enter(t, i, "early-0")
		}
		r.crash(rand.New(rand.NewPCG(0, 0)))
		zombie := r.zombies[0]
		// The last write that it lets in, and that takes as long as any may.
		var last time.Time
		for r.enter(t, zombie, "early-0") {
			last = time.Now()
			time.Sleep(time.Millisecond)
		}
		if last.IsZero() {
			t.Fatal("the process that is taken for dead answers nothing: the scenario proves nothing")
		}
		m := mover{run: r, id: "early-0", name: "early", to: "b2", early: true}
		for _, cmd := range []*logv1.Command{
			{Body: &logv1.Command_BeginMigration{BeginMigration: &logv1.BeginMigration{Partition: m.id, To: m.to, EarlyCompletion: true}}},
			{Body: &logv1.Command_CutoverMigration{CutoverMigration: &logv1.CutoverMigration{Partition: m.id}}},
		} {
			if _, refused := m.step(cmd); refused != nil {
				t.Fatal(refused)
			}
		}
		var moved *logv1.PartitionMoved
		for moved == nil {
			moved, _ = m.step(&logv1.Command{Body: &logv1.Command_CompleteMigration{CompleteMigration: &logv1.CompleteMigration{Partition: m.id}}})
			time.Sleep(10 * time.Millisecond)
		}
		if took := time.Since(last); took < writeLimit {
			t.Errorf("completed, early %t, %v after the last write was let in", moved.GetEarly(), took)
		}
	})
}

// TestSilentInstanceIsForgotten lets an instance be silent for longer than instances are remembered.
func TestSilentInstanceIsForgotten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := startGates(t, NoGateMutant)
		r.cutOff(r.instances[0].id, r.world.IDs())
		time.Sleep(6 * time.Minute)
		found := r.world.Node(r.world.Leader(time.Second)).Local().State.Instances()
		if len(found) != simInstances-1 || found[0].GetId() == r.instances[0].id {
			t.Errorf("registered are %v", found)
		}
		r.world.Network.Heal()
		if !Until(10*time.Second, func() bool { return r.instances[0].gate.Stats().Lease > 0 }) {
			t.Error("it has no lease again")
		}
	})
}
