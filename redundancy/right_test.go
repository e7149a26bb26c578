package redundancy

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestRightGoesByTheLeaseAndNotByTheLevel(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := newGroup(t, "m1", "m2")
		g.policies = &quoratev1.RedundancyPolicies{QuorumLoss: "hold"}
		g.publish(server("m1", Primary), server("m2", Backup))
		m := start(t, g, newFakeProber())
		var told atomic.Bool
		m.Subscribe(func() { told.Store(!m.Right().Held) })
		first := m.Right()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		want := Right{Held: true, For: 10 * time.Second, Left: ServingLeaseTTL, Term: first.Term}
		if got := m.Right(); got != want {
			t.Errorf("after renewals the right is %+v, want %+v", got, want)
		}

		g.set(func() { g.down = true })
		time.Sleep(ServingLeaseTTL)
		expect(t, m, 255, Authoritative)
		if got := m.Right(); got != (Right{}) || !told.Load() {
			t.Errorf("without a lease the right is %+v; subscribers were told: %t", got, told.Load())
		}

		g.set(func() { g.down = false })
		time.Sleep(servingInterval)
		if got := m.Right(); !got.Held || got.Term == first.Term || got.For > servingInterval {
			t.Errorf("after a break the right is %+v, and it was %+v", got, first)
		}
		g.apply(maintain(true))
		if got := m.Right(); got.Held {
			t.Errorf("in maintenance the right is %+v", got)
		}
	})
}
