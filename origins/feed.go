package origins

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/text/unicode/norm"

	"quorate/clock"
	"quorate/origins/driver"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// gatherFor is how long notifications are gathered.
	gatherFor = 200 * time.Millisecond
	// defaultRelist is how often an origin that can't notify is listed again.
	defaultRelist = time.Minute
	// MaxDepth bounds how deep below its directory a watch or a subtree to keep reaches.
	MaxDepth = 64
)

// feed watches a directory of one origin for all who watch it. A change is the difference between
// two complete listings; a notification only says where to look.
type feed struct {
	candidate
	stop context.CancelFunc
	// started is closed when the first listings were tried.
	started chan struct{}
	// watchers are guarded by the origin's feedsMu.
	watchers map[*watcher]bool
	// listings are the last ones, by directory. They and notified belong to run.
	listings map[string]*listing
	notified bool

	mu    sync.Mutex
	dirty map[string]bool
	wake  chan struct{}
}

func (c candidate) joinFeed(w *watcher) *feed {
	c.feedsMu.Lock()
	defer c.feedsMu.Unlock()
	f := c.feeds[c.rel]
	if f == nil {
		ctx, stop := context.WithCancel(c.ctx)
		f = &feed{
			candidate: c, stop: stop, started: make(chan struct{}), wake: make(chan struct{}, 1),
			watchers: make(map[*watcher]bool), listings: make(map[string]*listing), dirty: make(map[string]bool),
		}
		c.feeds[c.rel] = f
		c.tree.spawn(func() { f.run(ctx) })
	}
	f.watchers[w] = true
	return f
}

func (f *feed) leave(w *watcher) {
	f.feedsMu.Lock()
	defer f.feedsMu.Unlock()
	if delete(f.watchers, w); len(f.watchers) == 0 {
		f.stop()
		delete(f.feeds, f.rel)
	}
}

func (f *feed) run(ctx context.Context) {
	relist := time.NewTicker(cmp.Or(f.settings.GetRelistInterval().AsDuration(), defaultRelist))
	defer relist.Stop()
	// deaf is closed while no notifications come.
	deaf := f.listen(ctx)
	complete := f.scan(ctx, f.rel, true)
	close(f.started)
	for {
		select {
		case <-ctx.Done():
			return
		case <-relist.C:
			if f.notified = false; isClosed(deaf) {
				deaf, complete = f.listen(ctx), false
			}
			if !complete {
				complete = f.scan(ctx, f.rel, true)
			}
		case <-f.wake:
			if clock.Sleep(ctx, gatherFor) == nil {
				f.notified = true
				complete = f.scanDirty(ctx) && complete
			}
		}
	}
}

// listen starts the origin's notifications, and returns a channel that is closed when they end.
func (f *feed) listen(ctx context.Context) chan struct{} {
	notifier, ok := f.driver.(driver.Notifier)
	if !ok {
		return closedChannel()
	}
	a, _ := f.ask(true).wait(ctx)
	if a.err != nil || !a.holds() {
		return closedChannel()
	}
	ready, ended := make(chan struct{}), make(chan struct{})
	f.tree.spawn(func() {
		defer close(ended)
		err := notifier.Notify(ctx, a.record.Path, func() { close(ready) }, func(path string) {
			rest, _ := below(a.record.Path, path)
			f.mu.Lock()
			f.dirty[driver.Join(f.rel, norm.NFC.String(rest))] = true
			f.mu.Unlock()
			nudge(f.wake)
		})
		if ctx.Err() == nil {
			f.tree.config.Logger.Warn("an origin does not notify, and is listed again instead", "origin", f.id, "error", err)
		}
	})
	select {
	case <-ready:
	case <-ended:
	}
	return ended
}

// scanDirty looks where notifications point: into a path's directory, and below it if it is one.
func (f *feed) scanDirty(ctx context.Context) (complete bool) {
	f.mu.Lock()
	dirty := f.dirty
	f.dirty = make(map[string]bool)
	f.mu.Unlock()
	deep := make(map[string]bool)
	for path := range dirty {
		if f.listings[path] != nil || path == f.rel {
			deep[path] = true
		}
		// The nearest directory that is known finds all that is new below it.
		for path != f.rel {
			if path, _ = driver.Split(path); f.listings[path] != nil || path == f.rel {
				deep[path] = deep[path] || dirty[path]
				break
			}
		}
	}
	complete = true
	for _, dir := range slices.Sorted(maps.Keys(deep)) {
		if f.listings[dir] != nil || dir == f.rel {
			complete = f.scan(ctx, dir, deep[dir]) && complete
		}
	}
	return complete
}

// scan lists a directory, and tells how it differs from the last listing. It goes on into new
// directories, and with deep into all. It says whether all listings were had.
func (f *feed) scan(ctx context.Context, dir string, deep bool) (complete bool) {
	if rest, _ := below(f.rel, dir); strings.Count(rest, "/") >= MaxDepth {
		return true
	}
	now, err := candidate{f.origin, dir}.list(ctx, 0)
	if errors.Is(err, driver.ErrNotFound) || errors.Is(err, driver.ErrDenied) || errors.Is(err, ErrNotDirectory) {
		now = &listing{}
	} else if err != nil {
		return false
	}
	before := cmp.Or(f.listings[dir], &listing{})
	f.listings[dir], complete = now, true
	for i := range before.len() {
		was := before.at(i)
		if is, ok := now.find(was.Name, false); !ok || is.Directory != was.Directory {
			f.removed(dir, was)
		}
	}
	for i := range now.len() {
		is := now.at(i)
		was, ok := before.find(is.Name, false)
		if !ok || is.Directory != was.Directory {
			f.emit(quoratev1.FileEventKind_FILE_EVENT_KIND_CREATED, dir, is)
		} else if !is.Directory && !is.Is(was.Version) {
			f.emit(quoratev1.FileEventKind_FILE_EVENT_KIND_CHANGED, dir, is)
		}
		if path := driver.Join(dir, norm.NFC.String(is.Name)); is.Directory && (deep || f.listings[path] == nil) {
			complete = f.scan(ctx, path, true) && complete
		}
	}
	return complete
}

// removed tells of an entry, after all that was in it.
func (f *feed) removed(dir string, entry driver.Entry) {
	path := driver.Join(dir, norm.NFC.String(entry.Name))
	if inside := f.listings[path]; inside != nil {
		delete(f.listings, path)
		candidate{f.origin, path}.dropListing()
		for i := range inside.len() {
			f.removed(path, inside.at(i))
		}
	}
	f.emit(quoratev1.FileEventKind_FILE_EVENT_KIND_REMOVED, dir, entry)
}

func (f *feed) emit(kind quoratev1.FileEventKind, dir string, entry driver.Entry) {
	if !isClosed(f.started) {
		return
	}
	path := driver.Join(dir, norm.NFC.String(entry.Name))
	// Who reads on this event gets the new version.
	candidate{f.origin, path}.doubt()
	event := &quoratev1.FileEvent{
		Kind: kind, Path: "/" + driver.Join(f.place, path), Origin: f.id, Directory: entry.Directory, ByListing: !f.notified,
	}
	f.feedsMu.Lock()
	defer f.feedsMu.Unlock()
	for w := range f.watchers {
		w.tell(event)
	}
}
