package origins

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/origins/drivers/faulty"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// watching is a watch of a rig.
type watching struct {
	stop   context.CancelFunc
	ended  chan error
	mu     sync.Mutex
	events []string
}

func (r *rig) watch(who pki.Role, dir string) *watching {
	ctx, stop := context.WithCancel(r.Context())
	w := &watching{stop: stop, ended: make(chan error, 1)}
	go func() {
		w.ended <- r.tree.Watch(ctx, who, dir, false, func(e *quoratev1.FileEvent) error {
			text := strings.TrimSpace(fmt.Sprint(strings.TrimPrefix(e.GetKind().String(), "FILE_EVENT_KIND_"), " ", e.GetPath(), " ", e.GetOrigin()))
			if e.GetByListing() {
				text += " listed"
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			w.events = append(w.events, text)
			return nil
		})
	}()
	r.pass(0)
	return w
}

// told returns the events since it was last called.
func (w *watching) told() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	events := w.events
	w.events = nil
	return strings.Join(events, ", ")
}

func (r *rig) notifying(id string) *store {
	s := r.add(id, 10)
	s.settings.Type, r.drivers[id] = "local", faulty.Notifying{Driver: s.Driver}
	s.Put("d/f", []byte("0"), old)
	return s
}

func TestChangesWithin200MillisecondsAreOneEvent(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.notifying("a")
		r.apply()
		w := r.watch(operator, "/d")
		equal(r, "the first event", w.told(), "STARTED /d")
		r.reads("/d/f", []byte("0"), "a")
		for i := range 4 {
			a.Put("d/f", fmt.Append(nil, i), old.Add(time.Duration(i+1)))
			a.Put("d/~$f", nil, old)
			a.Put("elsewhere", nil, old)
			r.pass(49 * time.Millisecond)
		}
		equal(r, "events before 200 ms", w.told(), "")
		r.pass(4 * time.Millisecond)
		equal(r, "events", w.told(), "CHANGED /d/f a")
		r.reads("/d/f", []byte("3"), "a")

		a.Put("d/new/deep/g", nil, old)
		r.pass(time.Second)
		equal(r, "events", w.told(), "CREATED /d/new a, CREATED /d/new/deep a, CREATED /d/new/deep/g a")
		lists := a.count("list", "d")
		r.pass(time.Hour)
		equal(r, "listings of an origin that notifies", a.count("list", "d"), lists)
	})
}

func TestOriginThatCantNotifyIsListedAgain(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.add("a", 10)
		a.settings.Place = "/at"
		a.Put("d/f", nil, old)
		a.Put("stays", nil, old)
		r.apply()
		w := r.watch(operator, "/")
		w.told()
		// A listing that fails removes nothing.
		a.fail(only(func(c faulty.Call) bool { return c.Op == "list" }, faulty.Down))
		r.pass(time.Minute)
		a.fail(nil)
		a.Remove("d/f")
		r.pass(time.Minute - 1)
		equal(r, "events", w.told(), "")
		r.pass(1)
		equal(r, "events", w.told(), "REMOVED /at/d/f a listed, REMOVED /at/d a listed")

		a.Put(strings.Repeat("d/", MaxDepth+5)+"f", nil, old)
		r.pass(time.Minute)
		equal(r, "directories that are told of", strings.Count(w.told(), "CREATED"), MaxDepth+1)
	})
}

func TestUnregisterEndsTheWatches(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.notifying("a"), r.notifying("b")
		r.apply()
		first, second, other := r.watch(operator, "/d"), r.watch(operator, "/d"), r.watch(operator, "/")
		equal(r, "watches", fmt.Sprint(a.Listeners(), r.health("a").GetWatches()), "2 2")
		other.stop()
		r.pass(0)
		equal(r, "watches when one has left", fmt.Sprint(a.Listeners(), r.health("a").GetWatches()), "1 1")
		r.remove(a)
		equal(r, "watches", fmt.Sprint(a.Listeners(), b.Listeners()), "0 1")
		r.remove(b)
		for _, w := range []*watching{first, second} {
			if err := <-w.ended; !errors.Is(err, ErrWatchEnded) {
				r.Error(err)
			}
			equal(r, "events", w.told(), "STARTED /d, ORIGIN_GONE / a, ORIGIN_GONE / b")
		}
		equal(r, "watches", b.Listeners()+len(r.tree.watchers), 0)
	})
}

func TestAllOriginsUnhealthyIsToldOnceAtEachEnd(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.pair("f", nil)
		open := r.add("open", 10)
		open.settings.Place, open.settings.Role = "/open", "viewer"
		r.apply()
		w, viewer := r.watch(operator, "/"), r.watch(pki.RoleViewer, "/")
		a.fail(faulty.Down)
		r.pass(time.Hour)
		equal(r, "events while one is left", w.told(), "STARTED /")
		b.fail(faulty.Down)
		r.pass(time.Hour)
		a.settings.Priority = new(uint32(11))
		r.apply()
		r.pass(0)
		equal(r, "events", w.told(), "ALL_ORIGINS_UNHEALTHY /")
		equal(r, "places", fmt.Sprint(r.tree.Status(operator).GetUnhealthyPlaces()), "[/]")
		equal(r, "events of a later watch", r.watch(operator, "/").told(), "STARTED /, ALL_ORIGINS_UNHEALTHY /")
		r.remove(a)
		w.told()
		b.fail(nil)
		b.Put("new", nil, old)
		r.pass(time.Hour)
		if told := w.told(); strings.Count(told, "ALL_ORIGINS") != 1 || !strings.Contains(told, "UNHEALTHY_ENDED /") {
			r.Errorf("events: %s", told)
		}
		equal(r, "events of a viewer", viewer.told(), "STARTED /")
	})
}

func TestWatchThatFallsBehindEnds(t *testing.T) {
	inRig(t, func(r *rig) {
		r.pair("f", nil)
		err := r.tree.Watch(r.Context(), operator, "/", false, func(*quoratev1.FileEvent) error {
			for w := range r.tree.watchers {
				for range MaxWaitingEvents + 1 {
					w.add(nil)
				}
			}
			return nil
		})
		if !errors.Is(err, ErrTooSlow) {
			r.Error(err)
		}
		if err := <-r.watch(operator, "/f").ended; !errors.Is(err, ErrNotDirectory) {
			r.Errorf("a watch of a file: %v", err)
		}
	})
}
