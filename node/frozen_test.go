package node

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// frozenRelease has data directories that a release wrote (testdata/README.md), with the addresses of frozenMembers in them.
const frozenRelease = "../testdata/63f66ec"

var frozenMembers = []BootstrapMember{
	{ID: "m1", RaftAddress: "127.0.0.1:23631"}, {ID: "m2", RaftAddress: "127.0.0.1:23632"}, {ID: "m3", RaftAddress: "127.0.0.1:23633"},
}

// thaw unpacks a group, and returns where each member's files are.
func thaw(t *testing.T, kind string) (dirOf func(id string) string) {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("tar", "-xzf", filepath.Join(frozenRelease, kind+".tar.gz"), "--no-same-owner", "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	return func(id string) string { return filepath.Join(dir, id, "raft") }
}

// replayFrozen reads a member's snapshot and all of its log, and returns the state of which the release took a digest, if it has that digest.
func replayFrozen(t *testing.T, dir, kind string) *fsm.State {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var want struct {
		Revision uint64
		Digest   string
	}
	text, err := os.ReadFile(filepath.Join(frozenRelease, kind+".json"))
	must(err)
	must(json.Unmarshal(text, &want))
	s, err := openStorage(dir, kind, testLogger())
	must(err)
	defer s.Close()
	snapshots, err := s.Snapshots.List()
	if err != nil || len(snapshots) == 0 || snapshots[0].Index >= want.Revision {
		t.Fatalf("no snapshot with log behind it: %v, %v", snapshots, err)
	}
	meta, data, err := s.Snapshots.Open(snapshots[0].ID)
	must(err)
	defer data.Close()
	m, log := newMachine(Limits{}.withDefaults(), must), guardLog(s, must)
	must(m.Restore(data))
	first, last, err := boundsOf(log)
	must(err)
	for i := first; i <= last; i++ {
		var l raft.Log
		if must(log.GetLog(i, &l)); i > meta.Index && i <= want.Revision {
			m.Apply(&l)
		}
	}
	must(m.state.Check())
	if got := fmt.Sprintf("%x", m.state.Digest()); got != want.Digest {
		t.Fatalf("the digest at revision %d is %s; the release had %s at %d", m.state.Revision(), got, want.Digest, want.Revision)
	}
	if term, err := guardStable(s.Stable, must).GetUint64([]byte("CurrentTerm")); err != nil || term < m.state.Term() {
		t.Errorf("term %d with a state of term %d: %v", term, m.state.Term(), err)
	}
	return m.state
}

func TestFrozenDataHaveTheReleasesDigest(t *testing.T) {
	eachStore(t, func(t *testing.T, kind string) {
		dirOf := thaw(t, kind)
		for _, m := range frozenMembers {
			replayFrozen(t, dirOf(m.ID), kind)
		}
	})
}

func TestFrozenDataAreReadForRecovery(t *testing.T) {
	eachStore(t, func(t *testing.T, kind string) {
		stored, err := OpenStored(thaw(t, kind)("m1"))
		if err != nil {
			t.Fatal(err)
		}
		defer stored.Close()
		want := replayFrozen(t, thaw(t, kind)("m1"), kind)
		got, err := stored.Replay(t.Context(), want.Revision(), func(_, _ uint64) {})
		if err != nil || got.State.Digest() != want.Digest() {
			t.Errorf("not the state of the release: %v", err)
		}
	})
}

// TestFrozenDataRunAsAGroup compares what a group leaves alone: it appends entries of its own, so that its digest moves on.
func TestFrozenDataRunAsAGroup(t *testing.T) {
	eachStore(t, func(t *testing.T, kind string) {
		want, dirOf := replayFrozen(t, thaw(t, kind)("m1"), kind), thaw(t, kind)
		g := &group{t: t, members: frozenMembers, nodes: map[string]*Node{}, configs: map[string]Config{}}
		for _, m := range g.members {
			g.configs[m.ID] = Config{
				ID: m.ID, DataDir: dirOf(m.ID), LogStore: kind, Bootstrap: g.members, Logger: testLogger(),
				Announce:  &logv1.AnnounceMember{GrpcAddress: "127.0.0.1:1", Version: "test", CommandVersion: fsm.CommandVersion},
				FreeSpace: func() (uint64, error) { return 1 << 40, nil },
			}
			defer g.restart(m.ID).Shutdown(cancelled())
		}
		testkit.Eventually(t, "a write", func() bool {
			_, err := g.leader().Propose(t.Context(), maintenanceCommand("after-the-upgrade", true))
			return err == nil
		})
		for id, n := range g.nodes {
			testkit.Eventually(t, id+" has the write", func() bool { m, _ := n.Local().State.Maintenance("m1"); return m.GetActive() })
			got := n.Local().State
			if got.CurrentGeneration() == nil || !proto.Equal(got.CurrentGeneration(), want.CurrentGeneration()) {
				t.Errorf("%s: topology %v", id, got.CurrentGeneration())
			}
			if !slices.Equal(slices.Collect(got.PartitionIDs("")), slices.Collect(want.PartitionIDs(""))) || !got.HasPartition("late-2") || !got.Migrates("frozen-1") {
				t.Errorf("%s: partitions %v", id, slices.Collect(got.PartitionIDs("")))
			}
			for partition := range want.PartitionIDs("") {
				if r := got.Resolve(partition); !proto.Equal(r, want.Resolve(partition)) {
					t.Errorf("%s: %v, want %v", id, r, want.Resolve(partition))
				}
			}
			if leases := got.Leases("m2", true); !slices.ContainsFunc(leases, func(l *quoratev1.ApplyLease) bool { return l.GetReason() == "after the snapshot" }) {
				t.Errorf("%s: leases %v", id, leases)
			}
		}
	})
}
