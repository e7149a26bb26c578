package rpc

import (
	"testing"
	"time"

	"quorate/testkit"
)

type uncut struct{}

func (uncut) cut() {}

func TestWhoHasManyRequestsEndedWaits(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		in := newIntake(&Limits{MaxBytes: 1 << 20, MaxBytesPerCertificate: 1 << 20, MaxIncomplete: 10})
		send := func(caller string, n, bytes int) {
			for range n {
				r := &request{source: uncut{}}
				in.open(r, caller)
				in.grow(r, bytes, bytes)
			}
		}
		send("other", 1, 100)
		if send("greedy", 1+int(freeDebt/largeRequestDebt), 1<<20); in.pause("greedy") > 0 {
			t.Errorf("the first few cost %v", in.pause("greedy"))
		}
		if send("greedy", 1000, 1<<20); in.pause("greedy") != maxPause || in.pause("other") > 0 {
			t.Errorf("he waits %v, and another caller %v", in.pause("greedy"), in.pause("other"))
		}
		if time.Sleep(maxPause); in.pause("greedy") > 0 {
			t.Errorf("he waits %v more", in.pause("greedy"))
		}
	})
}
