package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/clock"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/redundancy"
	"quorate/testkit"
)

const (
	shortLease = 2500 * time.Millisecond
	// promptly bounds a hand-over that waits for no lease: a few round trips of 2 to 4 ms.
	promptly = 50 * time.Millisecond
)

// startGateway returns a calm gateway set of m1, the Primary, and m2.
func startGateway(t *testing.T, mutant Mutant, leader string) *fleet {
	f := startFleet(t, 3, mutant)
	f.publishGateway("m1", shortLease)
	f.calm(leader)
	if falls := f.observer.Falls(); falls["m1"]+falls["m2"] > 0 {
		t.Errorf("the right moved at the first publish: %v", falls)
	}
	return f
}

// calm waits until m1 serves, and nothing is waited for any more under this leader.
func (f *fleet) calm(leader string) {
	f.t.Helper()
	f.levels(30*time.Second, 255, 100)
	f.lead(leader)
	time.Sleep(7 * time.Second)
	f.observer.Gaps("line-a")
}

func (f *fleet) lead(id string) {
	f.t.Helper()
	if now := f.Leader(5 * time.Second); now != id {
		if _, err := f.Node(now).TransferLeadership(f.t.Context(), id); err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *fleet) publishGateway(primary string, leaseTime time.Duration) {
	f.t.Helper()
	set := pairOf(primary, &quoratev1.RedundancyPolicies{StandIn: 210})
	makeGateway(set, leaseTime)
	f.publishSet(f.Leader(5*time.Second), set)
}

func (f *fleet) maintain(active bool) {
	propose(f.t, f.Node("m2"), withID(fmt.Sprint("maintenance ", time.Now().UnixNano()), &logv1.Command{
		Body: &logv1.Command_SetMaintenance{SetMaintenance: &logv1.SetMaintenance{Server: "m1", Active: active}},
	}))
}

func (f *fleet) restart(id string) {
	if err := f.servers.Start(id, NewClock(0, 1, 0)); err != nil {
		f.t.Fatal(err)
	}
}

// takesOver returns how long it takes from a fault until m2 has the right.
func (f *fleet) takesOver(fault func()) time.Duration {
	f.t.Helper()
	began, m2 := time.Now(), f.servers.get("m2").manager
	fault()
	for !m2.Right().Held {
		if time.Sleep(time.Millisecond); time.Since(began) > 10*time.Second {
			f.t.Fatalf("m2 doesn't take over: %+v", m2.Level())
		}
	}
	return time.Since(began)
}

// TestGatewayHandsOver takes the right from the Primary in every way, under each leader, and at
// several moments between two renewals.
func TestGatewayHandsOver(t *testing.T) {
	restart := func(f *fleet) { f.restart("m1") }
	for name, c := range map[string]struct {
		fault, mend func(*fleet)
		// limit is for a Primary that doesn't lead, and leading for one that does.
		limit, leading time.Duration
	}{
		"maintenance": {func(f *fleet) { f.maintain(true) }, func(f *fleet) { f.maintain(false) }, promptly, promptly},
		"stop":        {func(f *fleet) { f.servers.Stop("m1") }, restart, promptly, promptly},
		"farewell":    {func(f *fleet) { f.servers.Crash("m1") }, restart, promptly, 2 * promptly},
		"swap": {
			func(f *fleet) { f.publishGateway("m2", shortLease) }, func(f *fleet) { f.publishGateway("m1", shortLease) }, promptly, promptly,
		},
		"cable": {
			func(f *fleet) { f.servers.get("m1").cable.set(true, true) }, func(f *fleet) { f.servers.get("m1").cable.set(false, false) },
			1500 * time.Millisecond, 1500 * time.Millisecond,
		},
		"cut": {func(f *fleet) { f.cutOff("m1") }, func(f *fleet) { f.Network.Heal() }, clock.Longest(shortLease) + promptly, 4300 * time.Millisecond},
		"pause": {
			func(f *fleet) { f.servers.Pause("m1") }, func(f *fleet) { f.servers.Resume("m1") }, clock.Longest(shortLease) + promptly, 4300 * time.Millisecond,
		},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				f := startGateway(t, NoMutant, "m1")
				for i, leader := range []string{"m1", "m2", "m3"} {
					f.calm(leader)
					time.Sleep(time.Duration(i) * 170 * time.Millisecond)
					limit := c.limit
					if leader == "m1" {
						limit = c.leading
					}
					took := f.takesOver(func() { c.fault(f) })
					if t.Logf("under %s: %v", leader, took); took > limit {
						t.Errorf("under %s it took %v, more than %v", leader, took, limit)
					}
					time.Sleep(time.Second)
					f.observer.Gaps("line-a")
					c.mend(f)
					f.levels(30*time.Second, 255, 100)
					if gaps := f.observer.Gaps("line-a"); len(gaps) != 1 || gaps[0] > promptly {
						t.Errorf("on the way back nobody served for %v", gaps)
					}
				}
			})
		})
	}
}

// still fails if the level of m1 or m2 changes during something, or soon after.
func (f *fleet) still(what string, during func()) {
	f.t.Helper()
	before := f.observer.Changes()
	during()
	time.Sleep(6 * time.Second)
	if after := f.observer.Changes(); after["m1"] != before["m1"] || after["m2"] != before["m2"] {
		f.t.Errorf("%s: the changes of level went from %v to %v", what, before, after)
	}
}

func TestGatewayStaysWhereNothingIsBetter(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := startGateway(t, NoMutant, "m3")
		f.still("the leader is paused", func() { f.servers.Pause("m3") })
		f.servers.Resume("m3")
		f.calm("m3")
		f.still("the leader is killed", func() { f.servers.Crash("m3") })
		f.restart("m3")
		f.still("leaders change", func() {
			for _, id := range []string{"m1", "m2", "m1", "m2"} {
				f.lead(id)
			}
		})
		term := f.servers.get("m1").manager.Right().Term
		for _, leaseTime := range []time.Duration{0, time.Second, shortLease} {
			f.publishGateway("m1", leaseTime)
			time.Sleep(8 * time.Second)
			record, _ := f.Node("m2").Local().State.Serving("m1")
			if right := f.servers.get("m1").manager.Right(); right.Term != term || record.GetLeaseTime().AsDuration() != leaseTime {
				t.Errorf("under the lease time %v the right is %+v, in the log %v", leaseTime, right, record)
			}
		}
		primary, backup := f.servers.get("m1").cable, f.servers.get("m2").cable
		f.still("the source dies, and the Backup notices late", func() {
			primary.set(true, true)
			backup.set(true, false)
			time.Sleep(5 * time.Second)
			backup.set(true, true)
		})
		f.still("the source returns, and the Primary notices late", func() {
			backup.set(false, false)
			time.Sleep(3500 * time.Millisecond)
			primary.set(false, false)
		})
	})
}

func TestGatewayLevelsFollowTheSources(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := startGateway(t, NoMutant, "m3")
		primary, backup := f.servers.get("m1").cable, f.servers.get("m2").cable
		primary.set(true, true)
		f.levels(2*time.Second, 20, 210)
		if l := f.observer.Level("m1"); l.Band != redundancy.NoSource || !strings.Contains(l.Reasons[0], sourceID) {
			t.Errorf("the Primary is %+v", l)
		}
		f.still("the leader changes", func() { f.lead("m1") })
		backup.set(true, true)
		f.levels(2*time.Second, 255, 100)
		primary.set(false, false)
		f.levels(6*time.Second, 255, 10)
		f.servers.Crash("m1")
		f.levels(2*time.Second, 255, 210) // The observer keeps the last level of the dead.
	})
}

// TestFarewellIsOfOneProcess tells the farewell of a process when its successor has the right,
// which it got without the right having been anybody else's; and then the successor's.
func TestFarewellIsOfOneProcess(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := startGateway(t, NoMutant, "m3")
		farewell := f.servers.get("m1").manager.Farewell()
		f.cutOff("m2")
		f.servers.Kill("m1")
		f.restart("m1")
		if !Until(30*time.Second, func() bool { return f.servers.get("m1").manager.Right().Held }) {
			t.Fatal("m1 doesn't get the right again")
		}
		f.Network.Heal()
		f.calm("m3")
		f.still("an old farewell is told", func() { f.servers.bid(farewell) })
		if took := f.takesOver(func() { f.servers.Crash("m1") }); took > promptly {
			t.Errorf("the farewell of the second process took %v", took)
		}
	})
}

// TestShorterLeaseTimeWaitsForLongerLeases has the Primary ask for its right under a
// shorter lease time, and loses the answers, so that it keeps its long lease under the next leader.
func TestShorterLeaseTimeWaitsForLongerLeases(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := startFleet(t, 3, NoMutant)
		f.publishGateway("m1", 0)
		f.calm("m3")
		f.servers.get("m1").host.deaf.Store(true)
		f.publishGateway("m1", time.Second)
		if !Until(time.Second, func() bool { r, _ := f.Node("m2").Local().State.Serving("m1"); return r.GetGeneration() == 2 }) {
			t.Fatal("the right was not renewed")
		}
		f.lead("m2")
		f.cutOff("m1")
		f.handedTo("m2")
	})
}

func TestGatewayMutantsAreCaught(t *testing.T) {
	for mutant, fault := range map[Mutant]func(*fleet){
		IgnoreLeaseTime:   func(f *fleet) { f.cutOff("m1") },
		FarewellOfLiving:  func(f *fleet) { f.servers.Pause("m1"); time.Sleep(promptly); f.servers.Resume("m1") },
		YieldWhileHolding: func(f *fleet) { f.servers.get("m1").cable.set(true, true) },
	} {
		testkit.Bubble(t, func(t *testing.T) {
			f := startGateway(t, mutant, "m3")
			fault(f)
			time.Sleep(6 * time.Second)
			expectCaught(t, mutant, slices.ContainsFunc(f.observer.Problems(), isBothHealthy))
		})
	}
}
