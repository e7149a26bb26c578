package origins

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// MaxWaitingEvents bounds the events that wait for one watcher.
const MaxWaitingEvents = 1 << 16

// watcher is one call of Watch.
type watcher struct {
	who    pki.Role
	path   string
	hidden bool
	// feeds are the watcher's own to read and change.
	feeds map[*origin]*feed
	wake  chan struct{}

	mu      sync.Mutex
	waiting []*quoratev1.FileEvent
	behind  bool
}

// Watch calls each for what changes in and below a directory, until ctx ends, each fails, or no
// origin is left there. The first event is STARTED. Events are shared, and must not be changed.
func (t *Tree) Watch(ctx context.Context, who pki.Role, path string, hidden bool, each func(*quoratev1.FileEvent) error) error {
	inside, err := t.admit(ctx, who, path)
	if err != nil {
		return err
	}
	info, err := t.Stat(ctx, who, path, false)
	switch {
	case errors.Is(err, ErrUnavailable) || errors.Is(err, ErrNotProven):
	case err != nil:
		return err
	case !info.GetDirectory():
		return fmt.Errorf("%q %w: watch the directory that it is in", info.GetPath(), ErrNotDirectory)
	}
	w := &watcher{who: who, path: inside, hidden: hidden, feeds: make(map[*origin]*feed), wake: make(chan struct{}, 1)}
	t.mu.Lock()
	t.watchers[w] = true
	for _, place := range slices.Sorted(maps.Keys(t.unhealthy)) {
		t.tellOne(w, place, quoratev1.FileEventKind_FILE_EVENT_KIND_ALL_ORIGINS_UNHEALTHY)
	}
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		delete(t.watchers, w)
		t.mu.Unlock()
		w.follow(&view{})
	}()
	return t.serve(ctx, w, each)
}

func (t *Tree) serve(ctx context.Context, w *watcher, each func(*quoratev1.FileEvent) error) error {
	changed := t.Changed()
	w.follow(t.view.Load())
	for _, f := range w.feeds {
		select {
		case <-f.started:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	events := []*quoratev1.FileEvent{{Kind: quoratev1.FileEventKind_FILE_EVENT_KIND_STARTED, Path: "/" + w.path, Directory: true}}
	for behind := false; !behind; events, behind = w.take() {
		for _, event := range events {
			if err := each(event); err != nil {
				return err
			}
		}
		if len(w.feeds) == 0 {
			return fmt.Errorf("%q: %w", "/"+w.path, ErrWatchEnded)
		}
		select {
		case <-w.wake:
		case <-changed:
			changed = t.Changed()
			w.follow(t.view.Load())
		case <-t.ctx.Done():
			return fmt.Errorf("%w: the member stops", ErrUnavailable)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return ErrTooSlow
}

// concerns returns the directory of an origin in which the watcher's changes happen.
func (w *watcher) concerns(o *origin) (rel string, ok bool) {
	if rel, ok = below(o.place, w.path); !ok {
		_, ok = below(w.path, o.place)
	}
	return rel, ok && o.readableBy(w.who)
}

// follow joins and leaves feeds, so that they are those of a view.
func (w *watcher) follow(v *view) {
	wanted, ids := make(map[*origin]bool), make(map[string]bool)
	for _, o := range v.origins {
		if rel, ok := w.concerns(o); ok {
			if wanted[o], ids[o.id] = true, true; w.feeds[o] == nil {
				w.feeds[o] = candidate{o, rel}.joinFeed(w)
			}
		}
	}
	for o, f := range w.feeds {
		if wanted[o] {
			continue
		}
		f.leave(w)
		if delete(w.feeds, o); !ids[o.id] {
			w.add(&quoratev1.FileEvent{Kind: quoratev1.FileEventKind_FILE_EVENT_KIND_ORIGIN_GONE, Path: "/" + o.place, Origin: o.id, Directory: true})
		}
	}
}

// tell passes on a change, unless it is of something hidden.
func (w *watcher) tell(event *quoratev1.FileEvent) {
	rest, _ := below(w.path, event.GetPath()[1:])
	if w.hidden || !slices.ContainsFunc(strings.Split(fold(rest), "/"), isHidden) {
		w.add(event)
	}
}

func (w *watcher) add(event *quoratev1.FileEvent) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.behind = w.behind || len(w.waiting) == MaxWaitingEvents; !w.behind {
		w.waiting = append(w.waiting, event)
	}
	nudge(w.wake)
}

func (w *watcher) take() (events []*quoratev1.FileEvent, behind bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	events, w.waiting = w.waiting, nil
	return events, w.behind
}

// tellOfPlace tells the watchers who read origins at a place. The caller holds t.mu.
func (t *Tree) tellOfPlace(place string, kind quoratev1.FileEventKind) {
	for w := range t.watchers {
		t.tellOne(w, place, kind)
	}
}

func (t *Tree) tellOne(w *watcher, place string, kind quoratev1.FileEventKind) {
	for _, o := range t.view.Load().origins {
		if _, ok := w.concerns(o); ok && o.place == place {
			w.add(&quoratev1.FileEvent{Kind: kind, Path: "/" + place, Directory: true})
			return
		}
	}
}
