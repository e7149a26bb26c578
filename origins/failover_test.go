package origins

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"quorate/clock"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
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
		if err := errors.Join(clock.Sleep(ctx, 29*time.Second), d.Driver.Read(ctx, path, want, offset+i, 1, w)); err != nil {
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
