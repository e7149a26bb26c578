package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"quorate/node"
	"quorate/testkit"
)

// TestSuccessionOverLongLines ends the leader's process where a request for a vote is under way for longer than a whole election takes nearby.
func TestSuccessionOverLongLines(t *testing.T) {
	for _, way := range []time.Duration{100 * time.Millisecond, 450 * time.Millisecond} {
		t.Run(fmt.Sprint(way), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				w := start(t, 3, node.WAN, node.Limits{})
				lead(t, w, "m3")
				w.Network.Slow("m1", "m2", way, 0)
				w.Network.Slow("m2", "m1", way, 0)
				time.Sleep(15 * time.Second)
				term, lost := w.Node("m3").Local().State.Term(), time.Now()
				w.Kill("m3")
				if leader := w.Leader(time.Minute); leader != "m1" || w.Node("m1").Local().State.Term() != term+1 {
					t.Errorf("%q leads after %v, and not m1 by one election", leader, time.Since(lost))
				}
				t.Logf("a leader after %v", time.Since(lost))
			})
		})
	}
}

// stall takes the processor from members for a time: they hear and say nothing, and whoever of them reads the clock goes on afterwards.
func stall(w *World, d time.Duration, ids ...string) {
	for _, id := range ids {
		w.Network.Pause(id)
		w.Clock(id).Stall(d)
	}
	time.Sleep(d)
	for _, id := range ids {
		w.Network.Resume(id)
	}
}

func TestStallsChangeNoLeader(t *testing.T) {
	for name, load := range map[string]func(*World){
		"all at once, and the leader wakes last": func(w *World) {
			var leader sync.WaitGroup
			leader.Go(func() { stall(w, 1550*time.Millisecond, "m3") })
			stall(w, 1500*time.Millisecond, "m1", "m2")
			leader.Wait()
		},
		"each in turn, the leader longest": func(w *World) {
			stall(w, 200*time.Millisecond, "m1")
			stall(w, 200*time.Millisecond, "m2")
			stall(w, 600*time.Millisecond, "m3")
		},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				w := start(t, 3, node.LAN, node.Limits{})
				lead(t, w, "m3")
				for round := range 10 {
					load(w)
					time.Sleep(2 * time.Second)
					if leader := w.Leader(time.Second); leader != "m3" {
						t.Fatalf("%q leads after stall %d", leader, round+1)
					}
				}
			})
		})
	}
}

func TestMembersThatKeepStallingReplaceASilentLeader(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		lead(t, w, "m3")
		(&fleet{World: w}).cutOff("m3")
		for lost := time.Now(); !w.Node("m1").IsLeader() && !w.Node("m2").IsLeader(); time.Sleep(500 * time.Millisecond) {
			if time.Since(lost) > 15*time.Second {
				t.Fatal("nobody stands")
			}
			stall(w, 200*time.Millisecond, "m1", "m2")
		}
	})
}

// TestWhoHasNoVoteIsNotElected lets the message of a hand-over arrive at a learner.
func TestWhoHasNoVoteIsNotElected(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		lead(t, w, "m3")
		if err := w.Start("m4", NewClock(0, 1, 0)); err != nil {
			t.Fatal(err)
		}
		if err := w.Node("m3").AddLearner(t.Context(), "m4", addressOf("m4")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		w.Network.mu.Lock()
		leader := w.Network.members[addressOf("m3")]
		w.Network.mu.Unlock()
		request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
		if err := leader.TimeoutNow("m4", raft.ServerAddress(addressOf("m4")), request, &raft.TimeoutNowResponse{}); err != nil {
			t.Fatal(err)
		}
		if Until(5*time.Second, func() bool { return w.Node("m2").Leader() == "m4" }) {
			t.Error("m4 was elected")
		}
		if !w.Ready(10 * time.Second) {
			t.Error("the group doesn't go on")
		}
	})
}
