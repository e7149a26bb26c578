package login

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/argon2"

	"quorate/testkit"
)

// guarded runs a test in virtual time, with ada as the one user and a hash that is fast.
func guarded(t *testing.T, test func(*testing.T, *opened)) {
	t.Helper()
	h := hash{8, 1, 1, make([]byte, 8), nil}
	h.key = argon2.IDKey([]byte(right), h.salt, h.time, h.memory, h.threads, keyBytes)
	testkit.Bubble(t, func(t *testing.T) { test(t, open(t, "ada:operator:"+h.String())) })
}

// takes is how long a login takes, which has to end so.
func (u *opened) takes(t *testing.T, name, password, application, address string, want error) time.Duration {
	t.Helper()
	start := time.Now()
	if _, err := u.ApplicationPassword(name, []byte(password), application, address); !errors.Is(err, want) {
		t.Errorf("%s of %q at %s: %v, want %v", name, application, address, err, want)
	}
	return time.Since(start)
}

func TestOldPanelHoldsUpNobody(t *testing.T) {
	guarded(t, func(t *testing.T, u *opened) {
		for range 20 {
			u.try(t, "ada", "last year's", home, ErrDenied)
			if took := u.takes(t, "ada", right, "", home, nil); took != 0 {
				t.Errorf("the same name at the same address waited %v", took)
			}
			time.Sleep(time.Second)
		}
		u.turn <- struct{}{}
		u.try(t, "ada", "last year's", home, ErrDenied) // It costs no hash either.
	})
}

func TestGuessesAreSlowAndARightPasswordIsTried(t *testing.T) {
	for _, application := range []string{"", "panel"} {
		guarded(t, func(t *testing.T, u *opened) {
			const ms = time.Millisecond
			for i, want := range []time.Duration{0, 0, 0, 0, 250 * ms, 500 * ms, 1000 * ms, 2000 * ms, 2000 * ms} {
				if took := u.takes(t, "ada", fmt.Sprint("guess", i), application, home, ErrDenied); took != want {
					t.Errorf("guess %d took %v, want %v", i, took, want)
				}
			}
			if took := u.takes(t, "ada", right, "another", home, nil); took != 0 {
				t.Errorf("another application waited %v", took)
			}
			// It waits as a wrong one does, though it is remembered: else a guess need not wait for its answer.
			if took := u.takes(t, "ada", right, application, home, nil); took != maxClientDelay {
				t.Errorf("the right password took %v", took)
			}
			u.takes(t, "ada", "again", application, home, ErrDenied)
			if took := u.takes(t, "ada", "and again", application, home, ErrDenied); took != maxClientDelay {
				t.Errorf("a good login was a pardon: %v", took)
			}
		})
	}
}

func TestGuessesFromManyAddressesOrAtManyNamesAreSlow(t *testing.T) {
	for what, guess := range map[string]func(int) (name, address string){
		"addresses": func(i int) (string, string) { return "ada", fmt.Sprint("198.51.100.", i) },
		"names":     func(i int) (string, string) { return fmt.Sprint("user", i), home },
	} {
		guarded(t, func(t *testing.T, u *opened) {
			u.try(t, "ada", right, home, nil)
			var took time.Duration
			for i := range freeSharedFailures + 3 {
				name, address := guess(i)
				took = u.takes(t, name, "guess", "", address, ErrDenied)
			}
			if took != maxSharedDelay {
				t.Errorf("many %s: the last guess took %v", what, took)
			}
			if took := u.takes(t, "ada", right, "", home, nil); took != 0 {
				t.Errorf("many %s: who has logged in before waited %v", what, took)
			}
		})
	}
}

func TestGuessesAtOnceCountOneByOne(t *testing.T) {
	guarded(t, func(t *testing.T, u *opened) {
		var all sync.WaitGroup
		var tried atomic.Int32
		start := time.Now()
		for i := range 100 {
			all.Go(func() {
				if _, err := u.Password("ada", fmt.Append(nil, i), home); !errors.Is(err, ErrBusy) {
					tried.Add(1)
				}
			})
		}
		synctest.Wait()
		if took := u.takes(t, "ada", right, "", "192.0.2.2", nil); took != 0 {
			t.Errorf("another address waited %v", took)
		}
		all.Wait()
		// Four at once, and one after 0.25, 0.75, 1.75, 3.75 and 5.75 s.
		if tried.Load() != 9 || time.Since(start) != maxGuardWait || len(u.clients.queues) != 0 {
			t.Errorf("%d tried in %v, %d queues left", tried.Load(), time.Since(start), len(u.clients.queues))
		}
	})
}

func TestFailuresAreForgotten(t *testing.T) {
	now := time.Now()
	g := newGuard(1, 10*time.Second, func() time.Time { return now })
	for range 1000 {
		g.failed("k")
	}
	if wait := g.wait("k"); wait != 10*time.Second {
		t.Errorf("the longest delay is %v", wait)
	}
	now = now.Add(forgetAfter)
	if g.failed("k"); g.wait("k") != 0 {
		t.Error("what is long ago still counts")
	}
	for i := range 2 * maxTracked {
		now = now.Add(1)
		g.failed(fmt.Sprint(i))
	}
	if _, oldest := g.byKey[fmt.Sprint(maxTracked-1)]; len(g.byKey) != maxTracked || oldest {
		t.Errorf("%d tracked, the oldest %v", len(g.byKey), oldest)
	}
	now = now.Add(forgetAfter)
	if g.failed("late"); len(g.byKey) != 1 {
		t.Errorf("%d tracked after a long time", len(g.byKey))
	}
}
