package node

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"quorate/testkit"
)

func boltLogWith(t testing.TB, dir string, logs []*raft.Log) *boltLog {
	t.Helper()
	b, err := openBoltLog(filepath.Join(dir, "log.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	for slice := range slices.Chunk(logs, 1024) {
		if err := b.StoreLogs(slice); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

// checksumsOf stands for all that a log has.
func checksumsOf(t *testing.T, log raft.LogStore) (sums []uint32) {
	t.Helper()
	first, last, err := boundsOf(log)
	for i := first; i <= last && err == nil; i++ {
		var l raft.Log
		if err = log.GetLog(i, &l); err == nil {
			sums, err = append(sums, sumOf(&l)), verify(&l)
		} else if errors.Is(err, raft.ErrLogNotFound) {
			err = nil
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

// expectAfterCrash opens the files as they are at this moment.
func expectAfterCrash(t *testing.T, b *boltLog, want []uint32) {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Dir(b.path))); err != nil {
		t.Fatal(err)
	}
	if got := checksumsOf(t, boltLogWith(t, dir, nil)); !slices.Equal(got, want) {
		t.Errorf("the %d entries after a crash are not the %d before", len(got), len(want))
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("left after the start: %v", files)
	}
}

func TestBoltLogLetsCommitsInBetweenSlices(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := boltLogWith(t, t.TempDir(), sealedEntries(1, 1000, 1, 1))
		b.turn <- struct{}{}
		ended := begin(func() error { return b.DeleteRange(1, 600) })
		for _, want := range []uint64{1 + deleteEntries, 1 + 2*deleteEntries, 601} {
			synctest.Wait()
			go func() { b.turn <- struct{}{} }() // As a commit does.
			synctest.Wait()
			<-b.turn
			synctest.Wait()
			if first, _ := b.FirstIndex(); first != want {
				t.Errorf("the log begins at %d, want %d", first, want)
			}
		}
		if err, ok := ended(); err != nil || !ok {
			t.Errorf("ended: %v, %v", ok, err)
		}
	})
}

// TestBoltLogIsCopiedWhileItChanges changes the log after the copy has its first slice, and has the member crash before every step.
func TestBoltLogIsCopiedWhileItChanges(t *testing.T) {
	for name, change := range map[string]func(b *boltLog) error{
		"appended":  func(b *boltLog) error { return b.StoreLogs(sealedEntries(1501, 3000, 1, 1)) },
		"compacted": func(b *boltLog) error { return b.DeleteRange(1, 500) },
		"cut off":   func(b *boltLog) error { return b.DeleteRange(900, 1500) },
		"emptied":   func(b *boltLog) error { return b.DeleteRange(1, 1500) },
		"a hole":    func(b *boltLog) error { return b.StoreLogs(sealedEntries(5000, 5010, 2, 1)) },
		"replaced": func(b *boltLog) error {
			return errors.Join(b.DeleteRange(900, 1500), b.StoreLogs(sealedEntries(900, 1600, 2, 1)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := boltLogWith(t, t.TempDir(), sealedEntries(1, 1500, 1, 1))
			var want []uint32
			asked := 0
			err := b.shrink(func() uint64 {
				if asked++; asked == 3 {
					if err := change(b); err != nil {
						t.Fatal(err)
					}
				}
				want = checksumsOf(t, b)
				expectAfterCrash(t, b, want)
				return 1 << 40
			})
			if err != nil || asked < 3 {
				t.Fatalf("%v after %d steps", err, asked)
			}
			next := sealedEntries(6000, 6000, 3, 1)[0]
			if err := b.StoreLog(next); err != nil {
				t.Fatal(err)
			}
			expectAfterCrash(t, b, append(want, sumOf(next)))
		})
	}
}

func TestBoltLogOutlivesACopyThatFails(t *testing.T) {
	for name, c := range map[string]struct {
		fullAt  int
		syncErr error
	}{"no room": {fullAt: 1}, "disk fills": {fullAt: 3}, "directory not synced": {syncErr: errDisk}} {
		t.Run(name, func(t *testing.T) {
			b := boltLogWith(t, t.TempDir(), sealedEntries(1, 1500, 1, 1))
			b.syncNames = func(string) error { return c.syncErr }
			want, asked := checksumsOf(t, b), 0
			if b.shrink(func() uint64 {
				if asked++; asked == c.fullAt {
					return 0
				}
				return 1 << 40
			}) == nil {
				t.Error("no error")
			}
			if _, err := os.Stat(b.path + unfinished); err == nil {
				t.Error("the copy still takes space")
			}
			expectAfterCrash(t, b, want)
			if err := b.StoreLogs(sealedEntries(1501, 1501, 1, 1)); !errors.Is(err, c.syncErr) {
				t.Errorf("the next write: %v, want %v", err, c.syncErr)
			}
		})
	}
}

func TestBoltLogCopiesNoDamage(t *testing.T) {
	logs := sealedEntries(1, 3, 1, 1)
	logs[1].Term++
	if boltLogWith(t, t.TempDir(), logs).shrink(func() uint64 { return 1 << 40 }) == nil {
		t.Error("a damaged entry was copied")
	}
}

// TestBoltLogSpaceCountsAndIsGivenBack runs a member's guard over a full disk, and then one with room.
func TestBoltLogSpaceCountsAndIsGivenBack(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := boltLogWith(t, t.TempDir(), sealedEntries(1, 400, 1, 100_000))
		var free atomic.Uint64
		n := &Node{
			cfg:     Config{FreeSpace: func() (uint64, error) { return free.Load(), nil }, Limits: Limits{FreeBytes: shrinkBytes}},
			storage: &Storage{Log: b}, log: &asyncLog{}, logger: testLogger(), stopped: make(chan struct{}),
		}
		defer close(n.stopped)
		go n.runSpaceGuard()
		after := func(d time.Duration, tight, large bool) {
			t.Helper()
			time.Sleep(d)
			if synctest.Wait(); n.tight.Load() != tight || (b.fileBytes() > shrinkBytes/4) != large {
				t.Errorf("tight: %v, with %d bytes free in a file of %d", n.tight.Load(), b.freeInside(), b.fileBytes())
			}
		}
		after(spaceInterval, true, true)
		if err := b.DeleteRange(1, 390); err != nil {
			t.Fatal(err)
		}
		want := checksumsOf(t, b)
		after(spaceInterval, false, true)
		free.Store(1 << 40)
		after(shrinkAfter/2, false, true)
		after(shrinkAfter/2, false, false)
		expectAfterCrash(t, b, want)
	})
}

// BenchmarkBoltLogUpkeep reports the longest commit while all but 8,192 of 100,000 entries of 5 KB are deleted, or the rest is copied.
func BenchmarkBoltLogUpkeep(b *testing.B) {
	const entries, old = 100_000, 100_000 - DefaultSnapshotEntries
	for _, name := range []string{"whole", "slices", "shrink"} {
		b.Run(name, func(b *testing.B) {
			var longest time.Duration
			for range b.N {
				b.StopTimer()
				log := boltLogWith(b, b.TempDir(), sealedEntries(1, entries, 1, 5000))
				work := func() error { return log.DeleteRange(1, old) }
				switch name {
				case "whole":
					work = func() error { return log.store.DeleteRange(1, old) }
				case "shrink":
					work()
					work = func() error { return log.shrink(func() uint64 { return 1 << 40 }) }
				}
				b.StartTimer()
				done := make(chan error, 1)
				go func() { done <- work() }()
				for i := uint64(entries + 1); len(done) == 0; i++ {
					began := time.Now()
					if err := log.StoreLogs(sealedEntries(i, i, 1, 256)); err != nil {
						b.Fatal(err)
					}
					longest = max(longest, time.Since(began))
				}
				if err := <-done; err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(float64(log.fileBytes()>>20), "file-MiB")
			}
			b.ReportMetric(float64(longest.Milliseconds()), "longest-commit-ms")
		})
	}
}
