package node

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// retainFor is how long entries are kept for a member after it was last seen to catch up: longer than the largest entry takes at minBytesPerSecond.
	retainFor = 2 * time.Minute
	// maxLagBytes is by how much a member may fall further behind while entries are kept for it. A line that is slower than the group writes must not fill
	// the leader's disk.
	maxLagBytes = 1 << 30
)

// retention knows the entries that members which are catching up still need. Raft compacts its log without regard to them: after a snapshot that took
// longer than the trailing entries last, a member would need the next snapshot, for ever.
type retention struct {
	mu    sync.Mutex
	needs map[raft.ServerID]*need
}

type need struct {
	// index is the last entry that the member has, or that of the snapshot which it is being sent. The next request names its term, so it is kept too.
	index uint64
	// lag is the bytes that were written less those that were acknowledged.
	lag int64
	// unaffordable is set while the disk has less room than that.
	unaffordable bool
	// until is zero while a snapshot is under way.
	until time.Time
}

func (r *retention) addLocked(id raft.ServerID, n *need) {
	if r.needs == nil {
		r.needs = map[raft.ServerID]*need{}
	}
	r.needs[id] = n
}

// sendingSnapshot keeps the entries from a snapshot's index on. What it returns is to be told how that ended.
func (r *retention) sendingSnapshot(id raft.ServerID, index uint64) (ended func(installed bool)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := &need{index: index}
	r.addLocked(id, n)
	return func(installed bool) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if n.until = time.Now(); installed {
			n.until = n.until.Add(retainFor)
		}
	}
}

// behind keeps the entries of a request that is too large for one part, and all later ones.
func (r *retention) behind(id raft.ServerID, request *raft.AppendEntriesRequest) {
	if len(request.Entries) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.needs[id]
	if n == nil || n.expired() {
		n = &need{index: request.PrevLogEntry}
		r.addLocked(id, n)
	}
	n.until = time.Now().Add(retainFor)
}

// acknowledged notes a member's progress. What is only sent stays: raft sends it again if no answer comes.
func (r *retention) acknowledged(id raft.ServerID, part *raft.AppendEntriesRequest) {
	if len(part.Entries) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.needs[id]; n != nil {
		n.index, n.lag = lastOf(part), max(0, n.lag-int64(sizeOf(part.Entries...)))
	}
}

func (n *need) expired() bool { return !n.until.IsZero() && !time.Now().Before(n.until) }

// wrote notes new entries.
func (r *retention) wrote(logs []*raft.Log) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.needs {
		n.lag += int64(sizeOf(logs...))
	}
}

// fit gives up on members for which more was kept than is still free.
func (r *retention) fit(free uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.needs {
		n.unaffordable = uint64(n.lag) > free
	}
}

// deletable returns up to which index the entries from first to last may go, less than first if none may.
func (r *retention) deletable(first, last uint64) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, n := range r.needs {
		// Whoever needs what has gone already gets a snapshot anyway.
		if n.expired() || n.lag > maxLagBytes || n.unaffordable || n.index+1 < first {
			delete(r.needs, id)
			continue
		}
		last = min(last, n.index-1)
	}
	return last
}
