package origins

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// smallFile is the size up to which a file is hedged, and checked against its checksum before
	// its first byte is served.
	smallFile = 8 << 20
	// requestsPerHedge keeps hedges to 5 % of the requests, of which savedHedges can be saved up.
	requestsPerHedge = 20
	savedHedges      = 10
	// hedgeSamples is how many samples make a p95.
	hedgeSamples = 20
)

type hedgeBudget struct {
	mu       sync.Mutex
	requests int
	spent    atomic.Uint64
}

func (b *hedgeBudget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.requests = min(b.requests+1, savedHedges*requestsPerHedge)
}

func (b *hedgeBudget) spend() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.requests < requestsPerHedge {
		return false
	}
	b.requests -= requestsPerHedge + 1 // The hedge is a request too, and must earn nothing.
	b.spent.Add(1)
	return true
}

// awaitHedged waits for a chunk. If its first byte is later than the origin's own p95, the next
// replica is asked too, and the loser is cancelled. It returns the id of the winner.
func (f *File) awaitHedged(ctx context.Context, r replica, index int64, first *flight[[]byte]) (string, []byte, error) {
	defer first.leave()
	if next, ok := f.hedgeWith(ctx, r, first); ok {
		second := next.fetchChunk(index)
		defer second.leave()
		select {
		case <-first.done:
		case <-second.done:
		case <-ctx.Done():
		}
		if !isClosed(first.done) || first.err != nil {
			if chunk, err := second.wait(ctx); err == nil {
				return next.id, chunk, nil
			}
		}
	}
	chunk, err := first.wait(ctx)
	return r.id, chunk, err
}

// hedgeWith waits for as long as the origin usually takes, and then returns the replica to ask too.
func (f *File) hedgeWith(ctx context.Context, r replica, first *flight[[]byte]) (replica, bool) {
	s := r.health.now()
	if f.version.size > smallFile || s.samples < hedgeSamples {
		return replica{}, false
	}
	late := time.NewTimer(s.p95 + time.Millisecond)
	defer late.Stop()
	select {
	case <-late.C:
		for _, next := range f.knownReplicas(f.version) {
			if next.origin != r.origin && next.class(next.health.now().state) < classAvoided && f.fits(next) && next.knownFault(f.pin) == nil {
				return next, f.tree.hedges.spend()
			}
		}
	case <-first.begun:
	case <-first.done:
	case <-ctx.Done():
	}
	return replica{}, false
}
