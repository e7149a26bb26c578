package origins

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"quorate/clock"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestThresholdsByType(t *testing.T) {
	for _, c := range []struct {
		kind      string
		own, want uint32
	}{{"local", 0, 1}, {"nfs", 0, 3}, {"s3", 0, 3}, {"sftp", 0, 3}, {"smb", 0, 2}, {"smb", 5, 5}} { // The rig's member sets 2 for smb.
		inRig(t, func(r *rig) {
			a := r.add("a", 10)
			a.settings.Type, a.settings.Health = c.kind, &quoratev1.OriginHealthSettings{Failures: c.own}
			a.fail(faulty.Down)
			r.apply()
			equal(r, "the state before a failure is confirmed", r.health("a").GetState(), stateUnknown)
			r.pass(time.Second)
			for failures := uint32(1); failures < c.want; failures++ {
				equal(r, fmt.Sprintf("%+v after %d", c, failures), r.health("a").GetState(), stateDegraded)
				r.pass(31 * time.Second)
			}
			equal(r, fmt.Sprintf("%+v", c), r.health("a").GetState(), stateUnhealthy)
			equal(r, "failures", r.health("a").GetFailures(), c.want)
			a.fail(nil)
			r.pass(30 * time.Second)
			if h := r.health("a"); h.GetState() != stateHealthy || h.GetFailures() != 0 || h.GetError() != "" {
				r.Errorf("after a success: %v", h)
			}
		})
	}
}

func TestFailureCountsOnceItIsConfirmed(t *testing.T) {
	inRig(t, func(r *rig) {
		a, _ := r.pair("f", []byte("x"))
		a.fail(faulty.Down)
		r.pass(30*time.Second + 500*time.Millisecond)
		a.fail(nil)
		r.pass(time.Second)
		equal(r, "failures after a glitch", r.health("a").GetFailures(), 0)

		a.fail(faulty.Down)
		r.reads("/f", []byte("x"), "b")
		r.pass(time.Second)
		equal(r, "failures a second after a read failed", r.health("a").GetFailures(), 1)
	})
}

func TestCheckOf200OriginsWhileOneHangs(t *testing.T) {
	inRig(t, func(r *rig) {
		var all []*store
		for i := range 200 {
			all = append(all, r.add(fmt.Sprint("o", i), 10))
		}
		r.apply()
		r.pass(time.Second)
		for _, s := range all {
			s.fail(slow(time.Second))
		}
		all[0].fail(faulty.Hang)
		began := time.Now()
		if err := r.tree.Check(r.Context(), ""); err != nil || time.Since(began) != 7*time.Second {
			r.Errorf("%v after %v", err, time.Since(began))
		}
		equal(r, "the error", r.health("o0").GetError(), "unreachable: no answer for 5s")
		for _, s := range all[1:] {
			equal(r, "checks", fmt.Sprint(s.times("check", "", began)), "[0s]")
		}
		if err := r.tree.Check(r.Context(), "none"); !errors.Is(err, ErrNotFound) {
			r.Errorf("an unknown origin: %v", err)
		}
	})
}

func TestOrderOfTheRoute(t *testing.T) {
	inRig(t, func(r *rig) {
		add := func(id string, priority uint32, fault faulty.Fault) *store {
			s := r.add(id, priority)
			s.settings.Health = &quoratev1.OriginHealthSettings{Failures: 2}
			s.Put("f", []byte("x"), old)
			s.fail(only(func(c faulty.Call) bool { return c.Op == "check" }, fault))
			return s
		}
		degraded := func(d time.Duration) faulty.Fault {
			return func(ctx context.Context, _ faulty.Call) error {
				return errors.Join(clock.Sleep(ctx, d), &driver.Degraded{Why: "a disk is rebuilding"})
			}
		}
		add("down-long", 1, faulty.Down)
		late := add("down-lately", 2, slow(0))
		add("degraded-slow", 3, degraded(30*time.Millisecond))
		add("degraded-median", 3, degraded(20*time.Millisecond))
		add("degraded-quick", 3, degraded(10*time.Millisecond))
		add("healthy-slow", 10, slow(time.Second))
		add("healthy-quick", 10, slow(time.Millisecond))
		add("preferred", 9, slow(2*time.Second))
		add("disabled", 0, slow(0)).settings.Enabled = new(false)
		r.apply()
		r.pass(2 * time.Minute)
		late.fail(only(func(c faulty.Call) bool { return c.Op == "check" }, faulty.Down))
		r.pass(70 * time.Second)
		add("unknown", 3, faulty.Hang)
		r.apply()
		route, err := r.tree.Route(r.Context(), operator, "/f", false)
		if err != nil {
			r.Fatal(err)
		}
		var order []string
		for _, replica := range route.GetReplicas() {
			order = append(order, replica.GetHealth().GetOrigin())
		}
		equal(r, "the order", strings.Join(order, " "), "preferred healthy-quick healthy-slow degraded-quick degraded-median unknown degraded-slow down-lately down-long")
		equal(r, "the reason", route.GetOrigin()+" "+route.GetReplicas()[0].GetWhy(), "preferred is read: healthy, priority 9, 2s to the first byte")
	})
}

func TestOnlyOriginsThatAMemberReachesAreRelayedByIt(t *testing.T) {
	inRig(t, func(r *rig) {
		a, _ := r.pair("f", []byte("x"))
		a.settings.Members = []string{"m2"}
		r.apply()
		r.reads("/f", []byte("x"), "a")
		equal(r, "relayed", r.health("a").GetRelayed(), true)
		for id, reached := range map[string]bool{"a": false, "b": true, "c": false} {
			_, _, err := r.tree.Driver(id)
			equal(r, "that there is a driver for "+id, err == nil, reached)
		}
	})
}
