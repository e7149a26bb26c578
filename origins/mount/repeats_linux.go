package mount

import (
	"maps"
	"sync"
	"time"
)

// opening is a thread that opens a path.
type opening struct {
	thread uint32
	path   string
}

// repeats has the opens that found another version than their inode's, and got ESTALE. The kernel
// then looks the name up and opens again, but only once. So that open goes by the lookup, and does
// not ask again: otherwise a file that keeps growing could never be opened.
type repeats struct {
	mu    sync.Mutex
	since map[opening]time.Time
}

func (r *repeats) expect(o opening) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.since == nil {
		r.since = map[opening]time.Time{}
	}
	maps.DeleteFunc(r.since, func(_ opening, since time.Time) bool { return time.Since(since) > DefaultPatience })
	r.since[o] = time.Now()
}

// take says whether an open is the expected one.
func (r *repeats) take(o opening) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	since, expected := r.since[o]
	delete(r.since, o)
	return expected && time.Since(since) <= DefaultPatience
}
