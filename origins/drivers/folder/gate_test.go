package folder

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"quorate/origins/driver"
	"quorate/testkit"
)

func nothing(*call) error { return nil }

func TestCallsThatWorkQueue(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g, began := newGate(4), time.Now()
		var inside atomic.Int32
		var all sync.WaitGroup
		for range 40 {
			all.Go(func() {
				// A call may take any time, as long as each of its steps ends.
				if err := g.run(t.Context(), func(c *call) error {
					if n := inside.Add(1); n > 4 {
						t.Errorf("%d calls at once", n)
					}
					defer inside.Add(-1)
					time.Sleep(hangsAfter - time.Second)
					err := c.next()
					time.Sleep(hangsAfter - time.Second)
					return err
				}); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if got, want := time.Since(began), 10*2*(hangsAfter-time.Second); got != want {
			t.Errorf("it took %v, want %v", got, want)
		}
	})
}

func TestGateFailsWhileAllHang(t *testing.T) {
	for name, c := range map[string]struct{ deadline, hangs time.Duration }{
		"their callers wait":      {time.Hour, hangsAfter},
		"their callers left soon": {time.Millisecond, abandonedHangsAfter},
		"their callers left late": {5 * time.Second, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				g, began, answer := newGate(4), time.Now(), make(chan struct{})
				defer close(answer)
				ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
				defer cancel()
				for range 4 {
					go g.run(ctx, func(*call) error { <-answer; return nil })
				}
				synctest.Wait()
				for range 2 { // The first waits until they count as hanging, and the second not at all.
					if err := g.run(t.Context(), nothing); !errors.Is(err, driver.ErrUnreachable) || time.Since(began) != c.hangs {
						t.Errorf("got %v after %v, want it unreachable after %v", err, time.Since(began), c.hangs)
					}
				}
				answer <- struct{}{}
				synctest.Wait()
				if err := g.run(t.Context(), nothing); err != nil {
					t.Errorf("while three hang: %v", err)
				}
			})
		})
	}
}

func TestCancelledCallsThatWorkDoNotHang(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := newGate(4)
		ctx, cancel := context.WithCancel(t.Context())
		for range 4 {
			go g.run(ctx, func(*call) error { time.Sleep(abandonedHangsAfter / 2); return nil })
		}
		synctest.Wait()
		cancel()
		if err := g.run(t.Context(), nothing); err != nil {
			t.Error(err)
		}
	})
}

func TestWorkThatWasLeftReachesNoCaller(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := newGate(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		handed := make(chan error)
		err := g.run(ctx, func(c *call) error {
			time.Sleep(time.Minute)
			handed <- c.hand(func() error { t.Error("the caller's function ran"); return nil })
			return nil
		})
		if late := <-handed; !errors.Is(err, context.DeadlineExceeded) || !errors.Is(late, errLeft) {
			t.Errorf("the caller got %v, and the work %v", err, late)
		}
		if err := g.run(t.Context(), nothing); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}
