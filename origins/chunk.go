package origins

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"quorate/origins/cache"
	"quorate/origins/driver"
)

// silentAttempt is how long an attempt may go without a byte.
const silentAttempt = 30 * time.Second

type chunkKey struct {
	file  cache.Key
	index int64
}

// fetchChunk gets a chunk from the origin, once for all who want it, and caches it. The caller
// leaves the flight, and does not change the bytes.
func (r replica) fetchChunk(index int64) *flight[[]byte] {
	key := r.chunksKey()
	return r.chunks.join(r.origin, chunkKey{key, index}, false, func(ctx context.Context, f *flight[[]byte]) ([]byte, error) {
		r.tree.hedges.earn()
		settled := r.settled()
		chunk := make([]byte, r.chunkLength(index))
		gaps := r.reuse(ctx, index, chunk)
		err := r.bounded(ctx, r.patience(silentAttempt), func(ctx context.Context, alive func()) error {
			began := time.Now()
			progress := func(n int) {
				if alive(); !isClosed(f.begun) {
					r.health.sample(time.Since(began))
					close(f.begun)
				}
				r.fetched.Add(uint64(n))
			}
			for _, gap := range gaps {
				w := &filler{rest: chunk[gap.from:gap.to], progress: progress}
				if err := r.driver.Read(ctx, r.Path, r.Version, index*chunkSize+int64(gap.from), int64(len(w.rest)), w); err != nil {
					return err
				}
				if len(w.rest) > 0 {
					return errWrongLength
				}
			}
			return nil
		})
		if d := r.knownDigest(); err == nil && d != nil && !d.holds(index, chunk) {
			err = errMismatch
		}
		if r.report(r.rel, err); err != nil {
			r.doubt()
			if errors.Is(err, driver.ErrDenied) {
				r.tree.config.Cache.DropChunks(key)
			}
			return nil, err
		}
		if settled {
			r.tree.config.Cache.WriteChunk(key, index, chunk)
		}
		return chunk, nil
	})
}

var (
	errWrongLength = fmt.Errorf("%w: the origin sent more or fewer bytes than were asked for", driver.ErrCorrupt)
	errMismatch    = fmt.Errorf("%w: the bytes do not fit the file's checksum", driver.ErrCorrupt)
)

// filler fills a slice.
type filler struct {
	rest     []byte
	progress func(n int)
}

func (w *filler) Write(p []byte) (int, error) {
	if len(p) > len(w.rest) {
		return 0, errWrongLength
	}
	w.rest = w.rest[copy(w.rest, p):]
	w.progress(len(p))
	return len(p), nil
}

// firstUncached returns the first chunk from first to last that is cached under none of the replicas.
func firstUncached(first, last int64, replicas ...replica) (index int64, found bool) {
	for index = first; index <= last; index++ {
		if !slices.ContainsFunc(replicas, func(r replica) bool { return r.tree.config.Cache.HasChunk(r.chunksKey(), index) }) {
			return index, true
		}
	}
	return 0, false
}

// wholeInCache says whether each chunk of the replica's version is cached under one of those given.
func (r replica) wholeInCache(under ...replica) bool {
	_, missing := firstUncached(0, r.chunkCount()-1, under...)
	return !missing
}
