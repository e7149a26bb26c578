package silence_test

import (
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"quorate/fsm"
	"quorate/node"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/silence"
	"quorate/sim"
	"quorate/testkit"
)

// group is three members in virtual time.
type group struct {
	*sim.World
	t *testing.T
	// old is a member that announces the command version before this one's.
	old string
	// disks is the directory with each member's file.
	disks   string
	running sync.WaitGroup
}

func inGroup(t *testing.T, old string, test func(*testing.T, *group)) {
	t.Helper()
	testkit.Bubble(t, func(t *testing.T) {
		g := &group{World: sim.NewWorld(3, node.LAN, node.Limits{}), t: t, old: old, disks: t.TempDir()}
		g.Logger = slog.New(slog.DiscardHandler)
		g.Extend = func(cfg *node.Config) func(*node.Node) {
			if cfg.ID == g.old {
				cfg.Announce.CommandVersion = fsm.AlarmVersion - 1
			}
			r := silence.Install(cfg, filepath.Join(g.disks, cfg.ID))
			// The recorder of a killed member hears nothing more, and so saves nothing more.
			return func(n *node.Node) { g.running.Go(func() { r.Run(t.Context(), n) }) }
		}
		t.Cleanup(func() {
			_ = g.Close()
			g.running.Wait()
		})
		g.start(g.IDs()...)
		if !g.Ready(time.Minute) {
			t.Fatal("not ready")
		}
		time.Sleep(time.Minute)
		test(t, g)
	})
}

func (g *group) start(ids ...string) {
	g.t.Helper()
	for _, id := range ids {
		if err := g.Start(id, sim.NewClock(0, 1, 0)); err != nil {
			g.t.Fatal(err)
		}
	}
}

func (g *group) leader() string {
	g.t.Helper()
	leader := g.Leader(time.Minute)
	if leader == "" {
		g.t.Fatal("no leader")
	}
	return leader
}

func (g *group) followers() []string {
	leader := g.leader()
	return slices.DeleteFunc(g.Running(), func(id string) bool { return id == leader })
}

func (g *group) state() *fsm.State { return g.Node(g.leader()).Local().State }

func (g *group) isolate(id string) {
	for _, other := range g.IDs() {
		g.Network.Cut(id, other)
		g.Network.Cut(other, id)
	}
}

// only returns the one silence that is recorded, which must be of that member.
func (g *group) only(member string) *quoratev1.Silence {
	g.t.Helper()
	all := g.state().Silences(fsm.MaxSilences, append(g.IDs(), fsm.WholeGroup)...)
	if len(all) != 1 || all[0].GetMember() != member {
		g.t.Fatalf("recorded are %v, want one silence of %q", all, member)
	}
	return all[0]
}

// near checks a recorded time, which may be so much too early, or too late by what a start and an election take.
func near(t *testing.T, what string, got, want time.Time, early time.Duration) {
	t.Helper()
	if off := got.Sub(want); off < -early || off > 1500*time.Millisecond {
		t.Errorf("%s is off by %v", what, off)
	}
}

func TestStoppedAnsweringAndBack(t *testing.T) {
	for _, victim := range []string{"follower", "leader"} {
		t.Run(victim, func(t *testing.T) {
			inGroup(t, "", func(t *testing.T, g *group) {
				id := g.leader()
				if victim == "follower" {
					id = g.followers()[0]
				}
				killed := time.Now()
				g.Kill(id)
				time.Sleep(4 * time.Second)
				if s := g.only(id); s.GetUntil() != nil {
					t.Fatalf("it is back: %v", s)
				}
				time.Sleep(time.Minute)
				started := time.Now()
				g.start(id)
				time.Sleep(2 * time.Second)
				near(t, "since", g.only(id).GetSince().AsTime(), killed, 500*time.Millisecond)
				near(t, "until", g.only(id).GetUntil().AsTime(), started, 0)
			})
		})
	}
}

func TestNewLeaderNeitherRepeatsNorForgets(t *testing.T) {
	inGroup(t, "", func(t *testing.T, g *group) {
		followers := g.followers()
		dead, next := followers[0], followers[1]
		g.Kill(dead)
		time.Sleep(time.Minute)
		since := g.only(dead).GetSince().AsTime()
		if _, err := g.Node(g.leader()).TransferLeadership(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if s := g.only(dead); g.leader() != next || s.GetUntil() != nil || !s.GetSince().AsTime().Equal(since) {
			t.Fatalf("under %s it is %v", g.leader(), s)
		}
		g.start(dead)
		if time.Sleep(2 * time.Second); g.only(dead).GetUntil() == nil {
			t.Error("it is not back")
		}
	})
}

func TestIdleGroupAndShortBreaksLeaveNothing(t *testing.T) {
	inGroup(t, "", func(t *testing.T, g *group) {
		before := g.state().Revision()
		time.Sleep(5 * time.Minute)
		g.isolate(g.followers()[0])
		time.Sleep(time.Second)
		g.Network.Heal()
		if time.Sleep(time.Minute); g.state().Revision() != before {
			t.Errorf("revision %d became %d", before, g.state().Revision())
		}
	})
}

func TestFlappingLineDoesNotFloodTheLog(t *testing.T) {
	inGroup(t, "", func(t *testing.T, g *group) {
		const flaps = 50
		id := g.followers()[0]
		var healed time.Time
		for range flaps {
			g.isolate(id)
			time.Sleep(5 * time.Second)
			healed = time.Now()
			g.Network.Heal()
			time.Sleep(5 * time.Second)
		}
		if _, silent := g.state().Silent(id); !silent {
			t.Error("it is back at once")
		}
		time.Sleep(15 * time.Second)
		all := g.state().Silences(fsm.MaxSilences, id)
		if len(all) != 4 || all[0].GetRelapses() != flaps-4 || all[1].GetRelapses() != 0 {
			t.Fatalf("recorded are %v", all)
		}
		near(t, "until", all[0].GetUntil().AsTime(), healed.Add(time.Second), time.Second)
	})
}

func TestTimeWithoutQuorum(t *testing.T) {
	for name, c := range map[string]struct {
		victims int
		early   time.Duration
	}{"two killed": {2, 10500 * time.Millisecond}, "all killed": {3, 10500 * time.Millisecond}, "all cut off": {0, time.Second}} {
		t.Run(name, func(t *testing.T) {
			inGroup(t, "", func(t *testing.T, g *group) {
				victims, lost := g.IDs()[:c.victims], time.Now()
				for _, id := range g.IDs() {
					if g.isolate(id); slices.Contains(victims, id) {
						g.Kill(id)
					}
				}
				time.Sleep(3 * time.Minute)
				g.Network.Heal()
				g.start(victims...)
				g.leader()
				led := time.Now()
				time.Sleep(10 * time.Second)
				near(t, "since", g.only(fsm.WholeGroup).GetSince().AsTime(), lost, c.early)
				near(t, "until", g.only(fsm.WholeGroup).GetUntil().AsTime(), led, 100*time.Millisecond)
			})
		})
	}
}

// The file of the last contact is up to 10 s old, and the history knows better.
func TestTimeWithoutQuorumBeginsAfterWhatWasRecorded(t *testing.T) {
	for _, wait := range []time.Duration{0, 5 * time.Second} {
		inGroup(t, "", func(t *testing.T, g *group) {
			time.Sleep(wait)
			id := g.followers()[0]
			g.Kill(id)
			time.Sleep(3 * time.Second)
			g.start(id)
			time.Sleep(time.Second)
			back := g.only(id).GetUntil().AsTime()
			for _, id := range g.IDs() {
				g.Kill(id)
			}
			time.Sleep(time.Minute)
			g.start(g.IDs()...)
			time.Sleep(5 * time.Second)
			if lost := g.state().Silences(1, fsm.WholeGroup); len(lost) != 1 || lost[0].GetSince().AsTime().Before(back) {
				t.Errorf("%s was back at %v, and the group lost its quorum %v", id, back, lost)
			}
		})
	}
}

func TestNothingIsProposedWhileAMemberIsTooOld(t *testing.T) {
	inGroup(t, "m1", func(t *testing.T, g *group) {
		id := slices.DeleteFunc(g.followers(), func(id string) bool { return id == g.old })[0]
		before := g.state().Revision()
		g.Kill(id)
		if time.Sleep(time.Minute); g.state().Revision() != before {
			t.Fatalf("revision %d became %d", before, g.state().Revision())
		}
		// Its upgrade takes the quorum away for a while, of which nothing is said: nobody can tell that from its own absence.
		g.Kill("m1")
		time.Sleep(time.Minute)
		g.old = ""
		g.start("m1")
		time.Sleep(time.Minute)
		g.only(id)
	})
}
