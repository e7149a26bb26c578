package testkit

import (
	"testing"
	"time"
)

func TestWithinEndsWithTheConditionOrTheLimit(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		began := time.Now()
		if !Within(time.Minute, func() bool { return time.Since(began) > time.Second }) || time.Since(began) > 2*time.Second {
			t.Errorf("a condition that held after a second: returned after %v", time.Since(began))
		}
		began = time.Now()
		if Within(time.Minute, func() bool { return false }) || time.Since(began) < time.Minute {
			t.Errorf("a condition that never held: returned after %v", time.Since(began))
		}
	})
}

func TestReservedOrUsedBlocksAreNotGivenOut(t *testing.T) {
	reserved := Ports(t)
	used, reservation, err := ReservePorts()
	if err != nil {
		t.Fatal(err)
	}
	l, err := listen(used + PortBlock - 1)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	reservation.Close()
	for range portBlocks {
		base, reservation, err := ReservePorts()
		if err != nil {
			t.Fatal(err)
		}
		reservation.Close()
		if base == reserved || base == used {
			t.Fatalf("block %d was given out; %d is reserved and %d in use", base, reserved, used)
		}
	}
}
