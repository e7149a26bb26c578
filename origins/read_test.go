package origins

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"quorate/origins/delta"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	"quorate/pki"
)

// interrupted reads a file, and calls act after the first piece.
func (r *rig) interrupted(path string, act func()) ([]byte, *File, error) {
	f, err := r.tree.Open(r.Context(), operator, path, OpenOptions{})
	if err != nil {
		r.Fatal(err)
	}
	var got []byte
	err = f.Copy(r.Context(), writerFunc(func(p []byte) {
		if got = append(got, p...); len(got) == len(p) {
			r.pass(0)
			act()
		}
	}), 0, -1)
	return got, f, err
}

func TestRangesAreExact(t *testing.T) {
	inRig(t, func(r *rig) {
		data := random(1, 2*chunkSize+17)
		size := int64(len(data))
		r.pair("f", data)
		for range 2 { // From the origin, then from the cache.
			for _, c := range [][2]int64{{size - 1, 9}, {chunkSize - 3, 7}, {0, 0}, {5, -1}, {size, 1}, {size + 9, -1}, {1, math.MaxInt64}, {math.MaxInt64, math.MaxInt64}} {
				f, err := r.tree.Open(r.Context(), operator, "/f", OpenOptions{})
				if err != nil {
					r.Fatal(err)
				}
				want := data[min(c[0], size):]
				if c[1] >= 0 {
					want = want[:min(c[1], int64(len(want)))]
				}
				var got bytes.Buffer
				if err := f.Copy(r.Context(), &got, c[0], c[1]); err != nil || !bytes.Equal(got.Bytes(), want) {
					r.Errorf("range %v: %d bytes, %v; want %d", c, got.Len(), err, len(want))
				}
			}
		}
	})
}

func TestReadGoesOnAtTheNextOrigin(t *testing.T) {
	inRig(t, func(r *rig) {
		data := random(1, 9*chunkSize)
		a, _ := r.pair("f", data)
		began := time.Now()
		got, f, err := r.interrupted("/f", func() { a.fail(faulty.Down) })
		if err != nil || !bytes.Equal(got, data) {
			r.Fatalf("%d bytes, %v", len(got), err)
		}
		equal(r, "the origin", f.Trailer().GetOrigin(), "b")
		equal(r, "attempts", f.Trailer().GetAttempts(), 2)
		equal(r, "the pause", time.Since(began), 0)
		equal(r, "fail-overs", r.tree.Status(operator).GetFailovers(), 1)
	})
}

func TestVersionsAreNeverMixed(t *testing.T) {
	data, other := random(1, 9*chunkSize), random(2, 9*chunkSize)
	for name, act := range map[string]func(a, b *store){
		"the next origin has a later file": func(a, b *store) { b.Put("f", other, old.Add(time.Second)); a.fail(faulty.Down) },
		"the next origin has a longer one": func(a, b *store) { b.Put("f", append(other, 0), old); a.fail(faulty.Down) },
		"it changes everywhere":            func(a, b *store) { a.Put("f", other, old.Add(time.Hour)); b.Put("f", other, old.Add(time.Hour)) },
		"it changes and keeps its time":    func(a, b *store) { a.Put("f", other, old); b.Remove("f") },
		"it is removed":                    func(a, b *store) { a.Remove("f"); b.Remove("f") },
	} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(r *rig) {
				a, b := r.pair("f", data)
				got, _, err := r.interrupted("/f", func() { act(a, b) })
				if !errors.Is(err, ErrVersionChanged) || !bytes.HasPrefix(data, got) {
					r.Errorf("%v, and the bytes are of the first version: %v", err, bytes.HasPrefix(data, got))
				}
			})
		})
	}
}

func TestChecksumsOutrankTimes(t *testing.T) {
	data, other := random(1, 10*chunkSize), random(2, 10*chunkSize)
	for _, same := range []bool{true, false} {
		inRig(t, func(r *rig) {
			a, b := r.pair("f", data)
			a.Put("f.sha256", []byte(sumOf(data)+"  f\n"), old)
			second, modified := other, old
			if same {
				second, modified = data, old.Add(time.Hour)
			}
			b.Put("f", second, modified)
			b.Put("f.sha256", []byte(sumOf(second)), modified)
			got, _, err := r.interrupted("/f", func() { a.fail(faulty.Down) })
			if !bytes.HasPrefix(data, got) || (err == nil) != same || !same && !errors.Is(err, ErrVersionChanged) {
				r.Errorf("with the same checksum: %v; got %d bytes and %v", same, len(got), err)
			}
		})
	}
}

func TestVersionIsReadOnElsewhere(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.add("a", 10), r.add("b", 20)
		a.Put("f", []byte("first"), old.Add(123456789))
		b.Put("f", []byte("first"), old) // Its clock has whole seconds.
		r.apply()
		version := r.stat("/f").GetVersion()
		a.Put("f", []byte("later"), old.Add(time.Hour))
		r.restart()
		f, err := r.tree.Open(r.Context(), operator, "/f", OpenOptions{Version: version})
		if err != nil || f.Info().GetVersion() != version || f.Trailer().GetOrigin() != "b" {
			r.Fatalf("%v, %v", f, err)
		}
		b.Put("f", []byte("later"), old.Add(time.Hour))
		r.pass(believeFor)
		r.refuses("/f", OpenOptions{Version: version}, ErrVersionChanged)
		r.refuses("/f", OpenOptions{Version: "nonsense"}, ErrInvalid)
	})
}

func TestVersionThatAnotherMemberSawFirst(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.add("a", 10)
		a.Put("f", []byte("first"), old)
		r.apply()
		r.reads("/f", []byte("first"), "a")
		a.Put("f", []byte("second"), old.Add(time.Hour))
		token := version{size: 6, modified: old.Add(time.Hour)}.token()
		if got, _, err := r.read("/f", OpenOptions{Version: token}); string(got) != "second" {
			r.Errorf("%q, %v", got, err)
		}
	})
}

func TestRoundsAre100And500And2000Milliseconds(t *testing.T) {
	const ms = time.Millisecond
	want := []time.Duration{0, 100 * ms, 600 * ms, 2600 * ms}
	for _, op := range []string{"stat", "read"} {
		inRig(t, func(r *rig) {
			a, b := r.pair("f", []byte("x"))
			for _, s := range []*store{a, b} {
				s.fail(only(func(c faulty.Call) bool { return c.Op == op }, faulty.Down))
			}
			began := time.Now()
			r.refuses("/f", OpenOptions{}, ErrUnavailable)
			for _, s := range []*store{a, b} {
				if got := s.times(op, "f", began); !slices.Equal(got, want) {
					r.Errorf("%s of %s at %v, want %v", op, s.settings.GetId(), got, want)
				}
			}
			equal(r, "failed reads", r.tree.Status(operator).GetFailedReads(), 1)
		})
	}
}

func TestNotFoundAndDeniedAreNotRetried(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.pair("f", []byte("x"))
		began := time.Now()
		r.refuses("/none", OpenOptions{}, ErrNotFound)
		for _, s := range []*store{a, b} {
			s.fail(func(context.Context, faulty.Call) error { return driver.ErrDenied })
		}
		r.refuses("/f", OpenOptions{}, ErrDenied)
		equal(r, "calls", a.count("stat", "none")+a.count("stat", "f"), 2)
		equal(r, "the time", time.Since(began), 0)
	})
}

func TestUnhealthyOriginGetsOneAttemptOfTwoSeconds(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.add("a", 10)
		a.Put("f", []byte("x"), old)
		a.fail(faulty.Hang)
		r.apply()
		r.pass(100 * time.Second)
		began := time.Now()
		r.refuses("/f", OpenOptions{}, ErrUnavailable)
		equal(r, "the time", time.Since(began), 2*time.Second)
		equal(r, "attempts", a.count("stat", "f"), 1)
		// It is the least bad, and serves as soon as it can.
		a.fail(nil)
		r.pass(believeFor)
		r.reads("/f", []byte("x"), "a")
		r.pass(0)
		equal(r, "its state after the read", r.health("a").GetState(), stateHealthy)
	})
}

// trickling sends a byte every 29 s.
type trickling struct{ driver.Driver }

func (d trickling) Read(ctx context.Context, path string, want driver.Version, offset, length int64, w io.Writer) error {
	for i := range length {
		if err := errors.Join(pause(ctx, 29*time.Second), d.Driver.Read(ctx, path, want, offset+i, 1, w)); err != nil {
			return err
		}
	}
	return nil
}

func TestAttemptEndsAfterThirtySecondsWithoutAByte(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.add("a", 10), r.add("b", 20)
		r.drivers["b"] = trickling{b.Driver}
		a.Put("f", []byte("abc"), old)
		b.Put("f", []byte("abc"), old)
		a.fail(only(isRead, faulty.Hang))
		r.apply()
		began := time.Now()
		r.reads("/f", []byte("abc"), "b")
		equal(r, "the time", time.Since(began), (30+3*29)*time.Second)
	})
}

func TestOneBrokenPathMovesAlone(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.pair("good", []byte("g"))
		a.Put("bad", []byte("b"), old)
		b.Put("bad", []byte("b"), old)
		a.fail(only(func(c faulty.Call) bool { return isRead(c) && c.Path == "bad" }, faulty.Down))
		r.reads("/bad", []byte("b"), "b")
		r.pass(10 * time.Second)
		equal(r, "attempts of the next read", r.reads("/bad", []byte("b"), "b").GetAttempts(), 1)
		r.reads("/good", []byte("g"), "a")
		equal(r, "the state", r.health("a").GetState(), stateHealthy)
		equal(r, "avoided paths", r.health("a").GetAvoidedPaths(), 1)
		r.pass(avoidFor)
		equal(r, "avoided paths later", r.health("a").GetAvoidedPaths(), 0)

		o := r.tree.view.Load().origins[0]
		for i := range MaxAvoidedPaths + 1 {
			o.report(fmt.Sprint(i), driver.ErrCorrupt)
		}
		equal(r, "avoided paths at the limit", r.health("a").GetAvoidedPaths(), MaxAvoidedPaths)
	})
}

func TestOneFetchFeedsAllReaders(t *testing.T) {
	inRig(t, func(r *rig) {
		data := random(1, 3*chunkSize)
		a, _ := r.pair("f", data)
		a.fail(only(isRead, slow(time.Second)))
		// The first reader goes away, which must not end the fetch for the others.
		leaving, cancel := context.WithTimeout(r.Context(), 500*time.Millisecond)
		defer cancel()
		var readers sync.WaitGroup
		readers.Go(func() {
			if f, err := r.tree.Open(leaving, operator, "/f", OpenOptions{}); err != nil || f.Copy(leaving, io.Discard, 0, -1) == nil {
				r.Errorf("the first reader: %v", err)
			}
		})
		r.pass(0)
		for range 5 {
			readers.Go(func() {
				if got, _, err := r.read("/f", OpenOptions{}); !bytes.Equal(got, data) {
					r.Errorf("%d bytes, %v", len(got), err)
				}
			})
		}
		readers.Wait()
		equal(r, "cached bytes of a later read", r.reads("/f", data, "a").GetCachedBytes(), int64(len(data)))
		equal(r, "fetches", a.count("read", "f"), 3)
	})
}

func TestMetadataIsBelievedForFiveSeconds(t *testing.T) {
	inRig(t, func(r *rig) {
		a, _ := r.pair("f", []byte("one"))
		r.reads("/f", []byte("one"), "a")
		a.Put("f", []byte("two"), old.Add(time.Hour))
		r.pass(believeFor - 1)
		r.reads("/f", []byte("one"), "a")
		r.pass(1)
		r.reads("/f", []byte("two"), "a")
		a.Put("f", []byte("three"), old.Add(2*time.Hour))
		if got, _, err := r.read("/f", OpenOptions{Fresh: true}); string(got) != "three" {
			r.Errorf("fresh: %q, %v", got, err)
		}
	})
}

func TestYoungFileIsServedAndNotCached(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.add("a", 10)
		a.Put("f", []byte("one"), time.Now())
		r.apply()
		// Within the second of its time it can change again, and look the same on a coarse clock.
		time.AfterFunc(700*time.Millisecond, func() { a.Put("f", []byte("two"), time.Now().Truncate(time.Second)) })
		r.reads("/f", []byte("two"), "a")
		equal(r, "the cache", r.cache.Stats().ContentBytes, 0)
		// What is believed of a file that is not cached is not held against a reader.
		a.Put("f", []byte("three"), time.Now().Add(-2*time.Second))
		r.pass(time.Millisecond)
		r.reads("/f", []byte("three"), "a")
		r.pass(settleTime)
		r.reads("/f", []byte("three"), "a")
		equal(r, "cached bytes", r.reads("/f", []byte("three"), "a").GetCachedBytes(), 5)
	})
}

func TestHedging(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.pair("large", random(1, smallFile+1))
		put := func(name string) string {
			a.Put(name, []byte(name), old)
			b.Put(name, []byte(name), old)
			return name
		}
		a.fail(only(isRead, slow(10*time.Millisecond)))
		for i := range 100 {
			r.reads(put(fmt.Sprint("usual", i)), fmt.Append(nil, "usual", i), "a")
		}
		equal(r, "hedges at the usual speed", r.tree.Status(operator).GetHedges(), 0)

		cancelled := make(chan bool, 1000)
		a.fail(only(isRead, func(ctx context.Context, _ faulty.Call) error {
			err := pause(ctx, time.Second)
			cancelled <- err != nil
			return err
		}))
		began := time.Now()
		r.reads(put("late"), []byte("late"), "b")
		equal(r, "the time", time.Since(began), 11*time.Millisecond)
		equal(r, "that the loser is cancelled", <-cancelled, true)

		r.reads("/large", random(1, smallFile+1), "a")
		equal(r, "reads of a large file at the second origin", b.count("read", "large"), 0)

		// Each read is slower than all before, so each would be hedged.
		for i := range 100 {
			a.fail(only(isRead, slow(time.Second+time.Duration(i+1)*10*time.Millisecond)))
			if _, _, err := r.read(put(fmt.Sprint("slow", i)), OpenOptions{}); err != nil {
				r.Fatal(err)
			}
		}
		equal(r, "hedges of 210 requests", r.tree.Status(operator).GetHedges(), 10)
	})
}

// finding looks for blocks as the relay does.
type finding struct{ driver.Driver }

func (d finding) Find(ctx context.Context, path string, want driver.Version, blocks []driver.Block) ([]int64, error) {
	var whole bytes.Buffer
	if err := d.Read(ctx, path, want, 0, want.Size, &whole); err != nil {
		return nil, err
	}
	return delta.Find(ctx, &whole, blocks)
}

func TestChangedFileIsFetchedWhereItDiffers(t *testing.T) {
	inRig(t, func(r *rig) {
		a, data := r.add("a", 10), random(1, 8*chunkSize+100)
		r.drivers["a"] = finding{a.Driver}
		a.Put("f", data, old)
		r.apply()
		r.reads("/f", data, "a")
		changed := slices.Insert(slices.Clone(data), 3*chunkSize+5, random(2, 1024)...)
		a.Put("f", changed, old.Add(time.Hour))
		r.pass(believeFor)
		r.reads("/f", changed, "a")
		equal(r, "bytes fetched for the change", r.health("a").GetFetchedBytes()-uint64(len(data)), chunkSize+1024+100)
	})
}

func TestRightsHoldForWhatIsCached(t *testing.T) {
	inRig(t, func(r *rig) {
		secret, open := r.add("secret", 10), r.add("open", 20)
		open.settings.Role, open.settings.Place = "viewer", "/public"
		// They look like replicas of one version, and are not.
		secret.Put("public/f", []byte("secret"), old)
		open.Put("f", []byte("public"), old)
		secret.Put("g", []byte("secret"), old)
		r.apply()
		r.reads("/public/f", []byte("secret"), "secret")
		r.reads("/g", []byte("secret"), "secret")
		for range 2 {
			if _, err := r.tree.Open(r.Context(), pki.RoleViewer, "/g", OpenOptions{}); !errors.Is(err, ErrDenied) {
				r.Errorf("a viewer opens /g: %v", err)
			}
			if _, err := r.tree.Open(r.Context(), pki.RoleNone, "/public/f", OpenOptions{}); !errors.Is(err, ErrDenied) {
				r.Errorf("one without a role opens /public/f: %v", err)
			}
			f, err := r.tree.Open(r.Context(), pki.RoleViewer, "/public/f", OpenOptions{})
			var got bytes.Buffer
			if err != nil || f.Copy(r.Context(), &got, 0, -1) != nil || got.String() != "public" {
				r.Fatalf("a viewer reads %q, %v", &got, err)
			}
			secret.fail(faulty.Down)
			open.fail(faulty.Down)
			r.pass(time.Hour)
		}
	})
}

func TestLostRightsEmptyTheCache(t *testing.T) {
	for name, lose := range map[string]func(r *rig, a *store){
		"unregistered":         func(r *rig, a *store) { r.remove(a) },
		"a higher role":        func(r *rig, a *store) { a.settings.Role = "administrator"; r.apply() },
		"no longer configured": func(r *rig, _ *store) { delete(r.drivers, "a"); r.restart() },
		"refused by its driver": func(r *rig, a *store) {
			a.fail(func(context.Context, faulty.Call) error { return driver.ErrDenied })
			r.pass(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(r *rig) {
				a := r.add("a", 10)
				a.Put("f", []byte("x"), old)
				r.apply()
				r.reads("/f", []byte("x"), "a")
				tree := r.tree
				f, err := tree.Open(r.Context(), operator, "/f", OpenOptions{})
				if err != nil {
					r.Fatal(err)
				}
				lose(r, a)
				if stats := r.cache.Stats(); stats.ContentBytes+stats.MetadataBytes != 0 {
					r.Errorf("the cache still holds %+v", stats)
				}
				if got, _, err := r.read("/f", OpenOptions{}); err == nil {
					r.Errorf("read %q", got)
				}
				if tree == r.tree && f.Copy(r.Context(), io.Discard, 0, -1) == nil {
					r.Error("a file that was open is still read")
				}
			})
		})
	}
}

func TestPathsThatLeaveTheRootAreRefused(t *testing.T) {
	inRig(t, func(r *rig) {
		r.pair("f", []byte("x"))
		for _, path := range []string{"/..", "/a/../f", "/./f", "//", "/a//b", `/a\..\f`, "/C:/x", "/c:x", "/f::$DATA", "/NUL", "/com1.txt", "/f.", "/f ", "/a\x00b", "/\xff"} {
			r.refuses(path, OpenOptions{}, ErrInvalid)
		}
		long := "/" + string(bytes.Repeat([]byte("n"), driver.MaxNameBytes))
		r.refuses(long, OpenOptions{}, ErrNotFound)
		r.refuses(long+"n", OpenOptions{}, ErrInvalid)
		r.refuses(long+long+long+long, OpenOptions{}, ErrInvalid)
		r.refuses("/2026-12-25T10:00:00.csv", OpenOptions{}, ErrNotFound)
		r.refuses("/", OpenOptions{}, ErrIsDirectory)
	})
}
