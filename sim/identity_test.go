package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/leases"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	"quorate/testkit"
)

func startAll(t *testing.T, w *World, ids ...string) {
	t.Helper()
	for _, id := range ids {
		if err := w.Start(id, NewClock(0, 1, 0)); err != nil {
			t.Fatal(err)
		}
	}
}

func createPartition(id string) *logv1.Command {
	return withID(id, &logv1.Command{Body: &logv1.Command_CreatePartitions{CreatePartitions: &logv1.CreatePartitions{Placement: "a", Ids: []string{id}}}})
}

// writeWithout has the two others acknowledge a partition while a member is down, and then kills them too.
func writeWithout(t *testing.T, w *World, down, partition string) {
	t.Helper()
	w.Kill(down)
	if r := propose(t, w.Node(w.Leader(10*time.Second)), createPartition(partition)).GetRefusal(); r != nil {
		t.Fatal(r)
	}
	time.Sleep(3 * time.Second)
	for _, id := range w.Running() {
		w.Kill(id)
	}
}

// expectWaiting fails if a leader is elected, or a member doesn't say why none is.
func expectWaiting(t *testing.T, w *World, says map[string]string) {
	t.Helper()
	if leader := w.Leader(10 * time.Second); leader != "" {
		t.Fatalf("%s leads", leader)
	}
	for id, text := range says {
		if err := w.Node(id).Ready(); !strings.Contains(fmt.Sprint(err), text) {
			t.Errorf("%s says %q, want %q", id, err, text)
		}
	}
}

func expectPartition(t *testing.T, w *World, partition string) {
	t.Helper()
	if !w.Ready(20 * time.Second) {
		t.Fatal("not ready")
	}
	for _, id := range w.Running() {
		view, err := w.Node(id).Read(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, missing := view.State.Partition(partition); missing != nil {
			t.Errorf("%s has lost %s", id, partition)
		}
	}
}

func expectFatal(t *testing.T, n *leases.Node) error {
	t.Helper()
	select {
	case err := <-n.Fatal():
		return err
	case <-time.After(10 * time.Second):
		t.Fatalf("%s goes on", n.ID())
		return nil
	}
}

func TestLostDiskHasNoVoteUntilReplaced(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		for i, lost := range w.IDs() {
			whole, lagging := w.IDs()[(i+1)%3], w.IDs()[(i+2)%3]
			writeWithout(t, w, lagging, "p-"+lost)
			w.SetDisk(lost, NewDisk())
			startAll(t, w, lost, lagging)
			expectWaiting(t, w, map[string]string{lost: "member replace " + lost, lagging: lost + " has lost its data"})
			startAll(t, w, whole)
			if Until(10*time.Second, func() bool { return w.entries(lost) > 0 }) {
				t.Fatalf("%s takes entries, and nobody has replaced it", lost)
			}
			if err := errors.Join(w.Node(lost).Replace(t.Context(), lost, ""), w.Node(lost).Promote(t.Context(), lost)); err != nil {
				t.Fatal(err)
			}
			expectPartition(t, w, "p-"+lost)
		}
	})
}

func TestTwoLostDisksFoundNothing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		writeWithout(t, w, "m3", "p1")
		found := w.CopyDisk("m3")
		w.SetDisk("m1", NewDisk())
		w.SetDisk("m3", NewDisk())
		startAll(t, w, "m1", "m3")
		expectWaiting(t, w, map[string]string{"m1": "m2 at m2:7301 doesn't"})
		startAll(t, w, "m2")
		expectWaiting(t, w, map[string]string{"m2": "quorate recover", "m3": "lost its data"})
		w.Kill("m1")
		w.Kill("m3")
		w.SetDisk("m3", found)
		startAll(t, w, "m3")
		expectPartition(t, w, "p1")
	})
}

// TestOldCopyHasNoVoteUntilCaughtUp copies a member of an idle group while it stands still: that it ran again is all that m3 knows.
func TestOldCopyHasNoVoteUntilCaughtUp(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		if _, err := w.Node("m2").TransferLeadership(t.Context(), "m2"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		w.Kill("m1")
		old := w.CopyDisk("m1")
		startAll(t, w, "m1")
		time.Sleep(4 * time.Second)
		writeWithout(t, w, "m3", "p1")
		w.SetDisk("m1", old)
		startAll(t, w, "m1", "m3")
		expectWaiting(t, w, map[string]string{"m1": "less data", "m3": "m1 has old data"})
		// It doesn't forget that when it starts again, with nobody to tell it.
		w.Kill("m1")
		w.Kill("m3")
		startAll(t, w, "m1")
		expectWaiting(t, w, map[string]string{"m1": "less data"})
		startAll(t, w, "m2", "m3")
		expectPartition(t, w, "p1")
		// Its vote counts again.
		w.Kill("m2")
		expectPartition(t, w, "p1")
	})
}

// TestLastDiskWithAWriteIsNotOverwritten has an old copy that nobody present can know of elect a leader.
func TestLastDiskWithAWriteIsNotOverwritten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		if _, err := w.Node("m2").TransferLeadership(t.Context(), "m2"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		old := w.CopyDisk("m1")
		writeWithout(t, w, "m3", "p1")
		w.SetDisk("m1", old)
		startAll(t, w, "m1", "m3")
		if !w.Ready(10 * time.Second) {
			t.Fatal("not ready")
		}
		had := w.entries("m2")
		startAll(t, w, "m2")
		if err := expectFatal(t, w.Node("m2")); !strings.Contains(err.Error(), "went on from an old copy") {
			t.Error(err)
		}
		if Until(3*time.Second, func() bool { return w.entries("m2") != had }) {
			t.Error("its log was changed")
		}
	})
}

func TestInitGroup(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := NewWorld(0, node.LAN, node.Limits{})
		defer w.Close()
		voters := NewWorld(4, node.LAN, node.Limits{}).first
		startAll(t, w, "m1", "m2", "m4")
		if _, err := w.Node("m1").InitGroup(t.Context(), voters[:3]); !strings.Contains(fmt.Sprint(err), "m3 at m3:7301 doesn't") {
			t.Errorf("without m3: %v", err)
		}
		expectWaiting(t, w, map[string]string{"m1": "quorate group init"})
		startAll(t, w, "m3")
		id, err := w.Node("m1").InitGroup(t.Context(), voters[:3])
		if err != nil || id == "" {
			t.Fatal(id, err)
		}
		if again, err := w.Node("m2").InitGroup(t.Context(), voters[:3]); again != id {
			t.Errorf("repeated: %q, %v", again, err)
		}
		for _, at := range []string{"m3", "m4"} {
			if _, err := w.Node(at).InitGroup(t.Context(), voters[2:]); !strings.Contains(fmt.Sprint(err), "a group already") {
				t.Errorf("a second group at %s: %v", at, err)
			}
		}
		other, err := w.Node("m4").InitGroup(t.Context(), voters[3:])
		if err != nil || other == id || !w.Ready(10*time.Second) || w.Node("m3").Local().State.GroupID() != id {
			t.Fatalf("groups %q and %q, in the log %q: %v", id, other, w.Node("m3").Local().State.GroupID(), err)
		}
		if err := fmt.Sprint(w.Node("m1").AddLearner(t.Context(), "m4", addressOf("m4"))); !strings.Contains(err, id) || !strings.Contains(err, other) {
			t.Errorf("a stranger is added: %v", err)
		}
	})
}

// TestStrangerInAMembersPlace gives m3 the disk of another group's m3, with a higher term and a longer log.
func TestStrangerInAMembersPlace(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w, other := start(t, 3, node.LAN, node.Limits{}), start(t, 3, node.LAN, node.Limits{})
		for _, to := range slices.Concat(other.IDs(), other.IDs()) {
			if _, err := other.Node(to).TransferLeadership(t.Context(), to); err != nil {
				t.Fatal(err)
			}
		}
		writeWithout(t, w, "m3", "p1")
		w.SetDisk("m3", other.CopyDisk("m3"))
		startAll(t, w, "m1", "m3")
		expectWaiting(t, w, map[string]string{"m1": "m3 is refused as a stranger", "m3": "m1 is refused as a stranger"})
		w.Kill("m3")
		startAll(t, w, "m2")
		expectPartition(t, w, "p1")
	})
}

// TestLaggingVoterFollowsWhoWasAddedAgain: m5 knows of the removal of m1 and of nothing after it, and m1 leads.
func TestLaggingVoterFollowsWhoWasAddedAgain(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 5, node.LAN, node.Limits{})
		n := w.Node("m2")
		if _, err := n.TransferLeadership(t.Context(), "m2"); err != nil {
			t.Fatal(err)
		}
		if err := n.Remove(t.Context(), "m1"); err != nil {
			t.Fatal(err)
		}
		if err := expectFatal(t, w.Node("m1")); !errors.Is(err, node.ErrRemoved) {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		for _, id := range w.IDs() {
			w.Network.Cut(id, "m5")
			w.Network.Cut("m5", id)
		}
		w.Kill("m1")
		w.SetDisk("m1", NewDisk())
		startAll(t, w, "m1")
		if err := errors.Join(n.AddLearner(t.Context(), "m1", addressOf("m1")), n.Promote(t.Context(), "m1")); err != nil {
			t.Fatal(err)
		}
		if _, err := n.TransferLeadership(t.Context(), "m1"); err != nil {
			t.Fatal(err)
		}
		propose(t, n, createPartition("p1"))
		if w.Node("m5").Local().State.RemovedAt("m1") == 0 {
			t.Fatal("m5 doesn't take m1 for removed: this test shows nothing")
		}
		w.Network.Heal()
		expectPartition(t, w, "p1")
	})
}

// TestMemberThatNeverComes is refused if it doesn't answer, and holds nothing back if it answers once and is gone.
func TestMemberThatNeverComes(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		n := w.Node(w.Leader(time.Second))
		if err := n.AddLearner(t.Context(), "m4", addressOf("m4")); !strings.Contains(fmt.Sprint(err), "start it first") {
			t.Fatalf("nobody listens: %v", err)
		}
		startAll(t, w, "m4")
		w.Network.Slow("m4", n.ID(), 200*time.Millisecond, 0)
		if err := n.AddLearner(t.Context(), "m4", addressOf("m4")); err != nil {
			t.Fatal(err)
		}
		w.Kill("m4")
		if m, ok := n.Local().State.Member("m4"); !ok || m.GetAnnounced() {
			t.Fatalf("m4 is %v: this test shows nothing", m)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if o, err := n.Propose(ctx, createPartition("p1")); err != nil || o.GetRefusal() != nil {
			t.Error(o, err)
		}
	})
}
