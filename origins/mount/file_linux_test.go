package mount

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"quorate/testkit"
)

func reads(t *testing.T, path string, want []byte) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s: %d bytes, %v; want other %d", path, len(got), err, len(want))
	}
}

func TestSequentialReadIsOneStream(t *testing.T) {
	data := random(1, 8<<20+1)
	m := newMember(t, newStorage(map[string][]byte{"/a": data}))
	dir, _ := serve(t, Config{Patience: time.Hour}, m)
	reads(t, dir+"/a", data)
	if n := m.reads.Load(); n != 1 {
		t.Fatalf("%d streams", n)
	}
	m.asked.Store(0)
	_, err := open(t, dir+"/a").ReadAt(make([]byte, 10), 4<<20)
	if n := m.asked.Load(); err != nil || n != probeBytes {
		t.Fatalf("a read after a seek asks for %d bytes, %v", n, err)
	}
}

func TestReadsAnywhereAtOnceAreExact(t *testing.T) {
	data := random(1, 8<<20+1)
	dir, _ := serve(t, Config{}, newMember(t, newStorage(map[string][]byte{"/a": data})))
	files := []*os.File{open(t, dir+"/a"), open(t, dir+"/a")}
	var readers sync.WaitGroup
	for seed := range uint64(4) {
		readers.Go(func() {
			r := rand.New(rand.NewPCG(seed, 0))
			for range 20 {
				at, p := r.IntN(len(data)), make([]byte, r.IntN(3*piece))
				n, err := files[seed%2].ReadAt(p, int64(at))
				if !bytes.Equal(p[:n], data[at:min(len(data), at+len(p))]) {
					t.Errorf("%d bytes at %d: got other %d, %v", len(p), at, n, err)
				}
			}
		})
	}
	readers.Wait()
}

func TestLossOfTheMemberIsAPause(t *testing.T) {
	t.Parallel()
	data := random(1, 30*piece)
	for name, fail := range map[string]func(context.Context, *member) error{
		"killed":       func(ctx context.Context, m *member) error { go m.server.Stop(); <-ctx.Done(); return ctx.Err() },
		"silent":       func(ctx context.Context, _ *member) error { <-ctx.Done(); return ctx.Err() },
		"busy":         func(context.Context, *member) error { return refusal(codes.ResourceExhausted, "BUSY") },
		"cut off":      func(context.Context, *member) error { return refusal(codes.Unavailable, "ORIGINS_UNAVAILABLE") },
		"never saw it": func(context.Context, *member) error { return refusal(codes.Unavailable, "ABSENCE_NOT_PROVEN") },
		"not updated":  func(context.Context, *member) error { return refusal(codes.Unimplemented, "") },
	} {
		t.Run(name, func(t *testing.T) {
			s := newStorage(map[string][]byte{"/a": data})
			one, two := newMember(t, s), newMember(t, s)
			one.follow(func(ctx context.Context, step, _ string, offset int64) error {
				if step == "data" && offset >= 10*piece {
					return fail(ctx, one)
				}
				return nil
			})
			var cfg Config
			if name == "silent" {
				cfg.Patience = 10 * time.Second
			}
			dir, _ := serve(t, cfg, one, two)
			reads(t, dir+"/a", data)
			if two.reads.Load() == 0 {
				t.Fatal("the second member was not asked")
			}
		})
	}
}

func TestPauseLastsUntilAMemberIsBack(t *testing.T) {
	m := newMember(t, newStorage(map[string][]byte{"/a": {1}}))
	dir, _ := serve(t, Config{}, m)
	m.follow(func(_ context.Context, step, _ string, _ int64) error {
		if step == "read" && m.reads.Load() < 4 {
			return refusal(codes.Unavailable, "")
		}
		return nil
	})
	reads(t, dir+"/a", []byte{1})
}

func TestPatienceEnds(t *testing.T) {
	t.Parallel()
	m := newMember(t, newStorage(map[string][]byte{"/a": {1}}))
	dir, _ := serve(t, Config{Patience: 4 * time.Second}, m)
	f := open(t, dir+"/a")
	m.server.Stop()
	_, err := io.ReadAll(f)
	fails(t, "read", err, syscall.EIO)
}

func TestSignalEndsAPause(t *testing.T) {
	t.Parallel()
	m := newMember(t, newStorage(map[string][]byte{"/a": {1}}))
	dir, _ := serve(t, Config{Patience: time.Hour}, m)
	m.failAt("read", 0, refusal(codes.Unavailable, ""))
	cat := exec.Command("cat", dir+"/a")
	must(t, cat.Start())
	testkit.Eventually(t, "cat waits", func() bool { return m.reads.Load() > 1 })
	must(t, cat.Process.Signal(syscall.SIGTERM))
	var ended atomic.Bool
	go func() { cat.Wait(); ended.Store(true) }()
	testkit.Eventually(t, "cat ends", ended.Load)
}

func TestReaderOfAnOldVersionGetsNoByteOfTheNew(t *testing.T) {
	const size = 8 << 20
	old := random(1, size)
	for name, changed := range map[string][]byte{
		"same size and time": random(2, size), "shorter": random(2, size/2), "longer": random(2, size+9), "removed": nil,
	} {
		t.Run(name, func(t *testing.T) {
			m := newMember(t, newStorage(map[string][]byte{"/a": old, "/b": {}}))
			dir, _ := serve(t, Config{}, m)
			f := open(t, dir+"/a")
			_, err := f.ReadAt(make([]byte, 1), size-1)
			must(t, err)
			m.put("/a", changed)
			// Others fill the kernel's caches with the new version, which they get at once.
			_, err = os.ReadDir(dir)
			must(t, err)
			if changed != nil {
				reads(t, dir+"/a", changed)
			}
			if info, err := f.Stat(); err != nil || info.Size() != size {
				t.Errorf("the open file is %v, %v", info, err)
			}
			got, err := io.ReadAll(f)
			fails(t, "read", err, syscall.ESTALE)
			if !bytes.HasPrefix(old, got) {
				t.Errorf("%d mixed bytes", len(got))
			}
		})
	}
}

func TestNewVersionOfOneSizeAndTimeIsNotReadFromOldPages(t *testing.T) {
	m := newMember(t, newStorage(map[string][]byte{"/a": {}}))
	dir, _ := serve(t, Config{}, m)
	for version := range byte(20) {
		m.put("/a", random(version, piece))
		reads(t, dir+"/a", random(version, piece))
	}
}

func TestVersionThatChangesDuringAFailOverIsESTALE(t *testing.T) {
	old := random(1, 30*piece)
	one := newMember(t, newStorage(map[string][]byte{"/a": old}))
	two := newMember(t, newStorage(map[string][]byte{"/a": random(2, len(old))}))
	one.failAt("data", 10*piece, refusal(codes.Unavailable, ""))
	dir, _ := serve(t, Config{}, one, two)
	got, err := os.ReadFile(dir + "/a")
	fails(t, "read", err, syscall.ESTALE)
	if one.reads.Load() == 0 || !bytes.HasPrefix(old, got) {
		t.Fatalf("%d bytes, which should be the first of the old version", len(got))
	}
}

func TestFileThatKeepsGrowingCanBeOpened(t *testing.T) {
	m := newMember(t, newStorage(map[string][]byte{"/a": {1}}))
	dir, _ := serve(t, Config{}, m)
	m.follow(func(context.Context, string, string, int64) error {
		m.put("/a", make([]byte, m.stats.Load()))
		return nil
	})
	for range 3 {
		if got, err := os.ReadFile(dir + "/a"); err != nil || int64(len(got)) != m.stats.Load() {
			t.Fatalf("%d bytes of %d, %v", len(got), m.stats.Load(), err)
		}
	}
}

func TestFileIsNotWholeWithoutItsTrailer(t *testing.T) {
	m := newMember(t, newStorage(map[string][]byte{"/a": random(1, 3*piece)}))
	m.failAt("trailer", 0, refusal(codes.DataLoss, "FILE_CORRUPT"))
	dir, _ := serve(t, Config{}, m)
	_, err := os.ReadFile(dir + "/a")
	fails(t, "read", err, syscall.EIO)
}

func TestStreamEndsWhenItsFileIsClosedOrIdle(t *testing.T) {
	t.Parallel()
	data := random(1, 80*piece)
	for _, patience := range []time.Duration{time.Hour, 10 * time.Second} {
		m := newMember(t, newStorage(map[string][]byte{"/a": data}))
		m.follow(func(ctx context.Context, step, _ string, _ int64) error {
			if step == "trailer" && m.reads.Load() == 1 {
				<-ctx.Done()
			}
			return nil
		})
		dir, _ := serve(t, Config{Patience: patience}, m)
		f := open(t, dir+"/a")
		_, err := f.Read(make([]byte, 1))
		must(t, err)
		if patience == time.Hour {
			f.Close()
		}
		testkit.Eventually(t, "the stream ends", func() bool { return m.reading.Load() == 0 })
		if got, err := io.ReadAll(f); patience != time.Hour && !bytes.Equal(got, data[1:]) {
			t.Fatalf("after a rest: %d bytes, %v", len(got), err)
		}
	}
}
