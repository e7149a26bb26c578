package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"quorate/fsm"
	"quorate/leases"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const tenMbit = 10_000_000

// ballast is a command of some size that leaves nothing in the state.
func ballast(size int) *logv1.Command {
	c := tick()
	c.GetTick().ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 1000, protowire.BytesType), make([]byte, size)))
	return c
}

// startNarrow starts a group in which the line from the leader to one follower has that bandwidth.
func startNarrow(t *testing.T, limits node.Limits, bitsPerSecond int) (w *World, leader, far string) {
	t.Helper()
	timing := node.LAN
	timing.Commit = 50 * time.Millisecond // Minutes pass, and each empty request costs real time.
	w = start(t, 3, timing, limits)
	leader = w.Leader(time.Second)
	far = slices.DeleteFunc(w.IDs(), func(id string) bool { return id == leader })[0]
	w.Network.Narrow(leader, far, bitsPerSecond)
	return w, leader, far
}

// catchesUp waits until a member is within a second of the leader, which commits ten entries of that size a second meanwhile.
func catchesUp(t *testing.T, leader, far *leases.Node, size int, limit time.Duration) {
	t.Helper()
	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	writer.Go(func() {
		for sleep(ctx, 100*time.Millisecond) == nil {
			if _, err := leader.Propose(t.Context(), ballast(size)); err != nil {
				t.Errorf("the group does not go on: %v", err)
				return
			}
		}
	})
	began := time.Now()
	if !Until(limit, func() bool { return far.Local().State.Revision()+10 >= leader.Local().State.Revision() }) {
		t.Fatalf("after %v %s is at revision %d, the leader at %d", limit, far.ID(), far.Local().State.Revision(), leader.Local().State.Revision())
	}
	t.Logf("caught up in %v", time.Since(began))
}

// TestCatchingUpOverANarrowLine: 60 MB take 48 s at 10 Mbit/s. A member that was away gets them by plain requests, one that fell behind by its pipeline.
func TestCatchingUpOverANarrowLine(t *testing.T) {
	const entries, size = 1200, 50_000
	for name, away := range map[string]bool{"away": true, "behind": false} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				w, leader, far := startNarrow(t, node.Limits{}, tenMbit)
				if away {
					w.Kill(far)
				}
				for range entries {
					propose(t, w.Node(leader), ballast(size))
				}
				if away {
					if err := w.Start(far, NewClock(0, 1, 0)); err != nil {
						t.Fatal(err)
					}
				}
				catchesUp(t, w.Node(leader), w.Node(far), 1000, time.Minute)
				if read := w.members[leader].disk.BytesRead(); read > 2*entries*size {
					t.Errorf("the leader read %d bytes of its log to send %d", read, entries*size)
				}
			})
		})
	}
}

// TestSnapshotIsFollowedByTheLog: the snapshot takes over two minutes, in which the leader compacts its log at least twice.
func TestSnapshotIsFollowedByTheLog(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w, leader, far := startNarrow(t, node.Limits{SnapshotEntries: node.MinSnapshotEntries}, 40_000)
		w.Kill(far)
		for batch := range 200 {
			ids := make([]string, 50)
			for i := range ids {
				ids[i] = fmt.Sprintf("%02d%03d%059d", i, batch, 0)
			}
			if r := fsm.RefusalOf(propose(t, w.Node(leader), &logv1.Command{
				RequestId: fmt.Sprint("create-", batch), Actor: &quoratev1.Actor{Name: "test"},
				Body: &logv1.Command_CreatePartitions{CreatePartitions: &logv1.CreatePartitions{Ids: ids, Placement: "rack-1"}},
			})); r != nil {
				t.Fatal(r)
			}
		}
		disk := w.members[leader].disk
		first := func() uint64 { index, _ := disk.FirstIndex(); return index }
		if !Until(2*time.Minute, func() bool { return first() > 1 }) {
			t.Fatal("the leader keeps its log for a member that is away")
		}
		if err := w.Start(far, NewClock(0, 1, 0)); err != nil {
			t.Fatal(err)
		}
		catchesUp(t, w.Node(leader), w.Node(far), 0, 5*time.Minute)
		if disk.Snapshots() < 3 {
			t.Fatal("the leader took too few snapshots meanwhile: the scenario proves nothing")
		}
		caughtUp := w.Node(far).Local().State.Revision()
		for range 2 * node.MinSnapshotEntries {
			propose(t, w.Node(leader), tick())
		}
		if !Until(2*time.Minute, func() bool { return first() >= caughtUp }) {
			t.Errorf("the log begins at %d, though everybody has %d", first(), caughtUp)
		}
	})
}
