package leases

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// pass moves cluster time on, after an entry that settles when the last command was applied.
func (b *gateFixture) pass(d time.Duration) {
	b.t.Helper()
	for _, step := range []time.Duration{0, d} {
		b.index++
		if _, _, err := b.state.ApplyEntry(b.index, &logv1.Entry{
			Clock: uint64(b.state.Now() + step), LeaderApplied: b.index - 1, Commands: []*logv1.Command{{Body: &logv1.Command_Tick{Tick: &logv1.Tick{}}}},
		}); err != nil {
			b.t.Fatal(err)
		}
	}
}

func (b *gateFixture) setTTL(ttl time.Duration) {
	b.t.Helper()
	b.apply(&logv1.Command{RequestId: fmt.Sprint(ttl), Body: &logv1.Command_SetPartitionSettings{SetPartitionSettings: &logv1.SetPartitionSettings{
		Settings: &quoratev1.PartitionSettings{GateTtl: durationpb.New(ttl)},
	}}})
}

// A lease of 10 s may be in use for 11.82 s, and the state machine forgets it after 10.2 s.
func TestNewLeaderWaitsForLeasesOfALoweredTTL(t *testing.T) {
	b := newGateFixture(t)
	waits := func(least, most time.Duration) {
		t.Helper()
		if got := newGateLeases(0, b.state).unknown(b.state); got < least || got > most {
			t.Errorf("a new leader waits %v, want %v to %v", got, least, most)
		}
	}
	b.setTTL(10 * time.Second)
	b.setTTL(300 * time.Millisecond)
	b.pass(10300 * time.Millisecond)
	waits(1518*time.Millisecond, 1519*time.Millisecond)
	b.setTTL(200 * time.Millisecond)
	waits(1518*time.Millisecond, 1619*time.Millisecond)
	b.pass(2 * time.Second)
	waits(236*time.Millisecond, 237*time.Millisecond)
}

func TestEarlyCompletionWaitsForTheSlowClockOfALostInstance(t *testing.T) {
	const barrier = 30 * time.Second
	b := newGateFixture(t)
	b.apply(&logv1.Command{RequestId: "r", Body: &logv1.Command_RemoveInstance{RemoveInstance: &logv1.RemoveInstance{Id: gateHolder.ID}}})
	if b.pass(barrier + 2363*time.Millisecond); lostWritesEnded(b.state, barrier) {
		t.Error("a write of the last moment of its lease may be in flight")
	}
	if b.pass(time.Millisecond); !lostWritesEnded(b.state, barrier) {
		t.Error("it waits for longer than a lease and a barrier")
	}
}

// An instance that doesn't know write_timeout goes by min_drain_barrier.
func TestGrantTellsTheBarrierAsASlowClockCountsIt(t *testing.T) {
	grant := newGateFixture(t).ask(0, 0, 0)
	if want := 30 * time.Second * 11 / 13; grant.GetMinDrainBarrier().AsDuration() != want || grant.GetWriteTimeout().AsDuration() != want {
		t.Errorf("want %v for both: %v", want, grant)
	}
}
