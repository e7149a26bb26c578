package node

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// heartbeats knows the heartbeats that each member answered.
type heartbeats struct {
	// elapsed is the member's clock.
	elapsed func() time.Duration

	mu     sync.Mutex
	counts map[raft.ServerID]uint64
	last   map[raft.ServerID]time.Duration
}

func (h *heartbeats) beats(id raft.ServerID) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.counts[id]
}

func (h *heartbeats) beat(id raft.ServerID) {
	now := h.elapsed()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.counts == nil {
		h.counts, h.last = map[raft.ServerID]uint64{}, map[raft.ServerID]time.Duration{}
	}
	h.counts[id]++
	h.last[id] = now
}

// lastBeat returns the clock's reading at a member's last answer.
func (h *heartbeats) lastBeat(id raft.ServerID) (at time.Duration, ever bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, ever = h.last[id]
	return at, ever
}

// heard says whether a member answered within this time.
func (h *heartbeats) heard(id raft.ServerID, within time.Duration) bool {
	last, ever := h.lastBeat(id)
	return ever && h.elapsed()-last <= within
}
