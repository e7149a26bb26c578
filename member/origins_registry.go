package member

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"quorate/fsm"
	"quorate/node"
	"quorate/origins"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// registryWait bounds the time for which a call waits until the tree has the registry.
	registryWait = 2 * time.Second
	// catchUpPause lies between two attempts to learn how far the group is.
	catchUpPause = 100 * time.Millisecond
)

// stateSource is a member's replicated state, as *node.Node has it.
type stateSource interface {
	Local() node.View
	Changed() <-chan struct{}
	Read(context.Context, *quoratev1.ReadOptions) (node.View, error)
	Diverged() bool
}

// registryFeed gives the tree the registry of origins whenever it changes.
//
// A member that starts has the state of its last snapshot, and replays its log only when a leader
// says how much of it is committed. That state may lack origins, whose cached files the tree would
// remove, and have rights that were since taken away. So the feed keeps a copy of the registry that
// it gave last, starts with that, and takes the state's only if it is newer. Once a linearizable
// read has shown that the state is the group's, the state alone counts: it may be that of a backup.
type registryFeed struct {
	source stateSource
	apply  func(origins.Registry)
	file   string
	logger *slog.Logger

	fed      atomic.Pointer[fed]
	caughtUp atomic.Bool
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// fed is what the tree was given last.
type fed struct {
	// known is false while it was given nothing; confirmed says that it is of a state that had caught up.
	known, confirmed bool
	revision         uint64
	// next is closed when the tree has been given another.
	next chan struct{}
}

func newRegistryFeed(source stateSource, apply func(origins.Registry), file string, logger *slog.Logger) *registryFeed {
	f := &registryFeed{source: source, apply: apply, file: file, logger: logger}
	f.fed.Store(&fed{next: make(chan struct{})})
	return f
}

// start gives the tree the copy, if there is one, and follows the state until stop.
func (f *registryFeed) start() {
	saved, err := loadRegistry(f.file)
	if err != nil {
		f.logger.Warn("the copy of the registry of origins is not used: no file is served until the group answers", "file", f.file, "error", err)
	}
	if saved != nil && saved.GetRevision() >= f.source.Local().State.OriginsRevision() {
		f.give(saved, false)
	} else if saved != nil {
		f.take(f.source.Local().State, false)
	}
	ctx, cancel := context.WithCancel(context.Background())
	f.cancel = cancel
	caughtUp := make(chan struct{})
	f.running.Go(func() { f.catchUp(ctx, caughtUp) })
	f.running.Go(func() { f.follow(ctx, caughtUp) })
}

func (f *registryFeed) stop() {
	f.cancel()
	f.running.Wait()
}

func (f *registryFeed) catchUp(ctx context.Context, done chan<- struct{}) {
	for {
		if _, err := f.source.Read(ctx, nil); err == nil {
			f.caughtUp.Store(true)
			close(done)
			return
		}
		select {
		case <-time.After(catchUpPause):
		case <-ctx.Done():
			return
		}
	}
}

func (f *registryFeed) follow(ctx context.Context, caughtUp <-chan struct{}) {
	for {
		// In this order: the state is at least as new as the two before it say.
		changed, confirmed := f.source.Changed(), f.caughtUp.Load()
		if state := f.source.Local().State; f.fed.Load().lacks(state.OriginsRevision(), confirmed) && !f.source.Diverged() {
			f.take(state, confirmed)
		}
		if ctx.Err() != nil {
			return
		}
		select {
		case <-changed:
		case <-caughtUp:
			caughtUp = nil
		case <-ctx.Done():
		}
	}
}

// lacks says whether the tree is to be given the registry of a state.
func (d *fed) lacks(revision uint64, confirmed bool) bool {
	return confirmed && !d.confirmed || d.known && revision > d.revision
}

func (f *registryFeed) take(state *fsm.State, confirmed bool) {
	r := registryOf(state)
	f.give(r, confirmed)
	if err := r.save(f.file); err != nil {
		f.logger.Warn("the registry of origins is not saved: after a restart no file is served until the group answers", "file", f.file, "error", err)
	}
}

func (f *registryFeed) give(r *registry, confirmed bool) {
	f.apply(r.forTree())
	close(f.fed.Swap(&fed{known: true, confirmed: confirmed, revision: r.GetRevision(), next: make(chan struct{})}).next)
}

// current waits until the tree has the registry of this member's state, so that who has seen a
// change here finds it in the tree. It fails where the tree has no registry to go by.
func (f *registryFeed) current(ctx context.Context) error {
	if f.source.Diverged() {
		return fmt.Errorf("%w: this member's state differs from the group's; ask another", origins.ErrUnavailable)
	}
	confirmed := f.caughtUp.Load()
	revision := f.source.Local().State.OriginsRevision()
	var late <-chan time.Time
	for d := f.fed.Load(); !d.known || d.lacks(revision, confirmed); d = f.fed.Load() {
		if late == nil {
			late = time.After(registryWait)
		}
		select {
		case <-d.next:
		case <-ctx.Done():
			return ctx.Err()
		case <-late:
			if d.known {
				return nil
			}
			return fmt.Errorf("%w: this member does not know the origins until it has heard from a leader", origins.ErrUnavailable)
		}
	}
	return nil
}
