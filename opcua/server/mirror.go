package server

import (
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// shortPatience is how long a message waits for a peer that is silent, at least.
	shortPatience = 100 * time.Millisecond
	// patiencePoll is how often a message that has waited that long asks whether it may go.
	patiencePoll = 25 * time.Millisecond
	// beatInterval is how often a peer hears from a server that has nothing to tell.
	beatInterval = 500 * time.Millisecond
	// resendAfter is how soon a subscription is offered again to a peer that has no shadow of it.
	resendAfter = 5 * time.Second
	// holdTapsFor is how long a subscription that has moved to a peer may take to come back as a shadow.
	holdTapsFor = 2 * resendAfter
)

// MirrorConfig says how long messages wait for a peer that is silent. Its functions must be cheap,
// and wait for nothing. Either may be nil.
type MirrorConfig struct {
	// Patience is that time for a client that has connected to a local address. It is 100 ms at least.
	Patience func(local net.Addr) time.Duration
	// Reached reports whether this server has been heard by most others since that long ago. Then it
	// is the peer that is cut off, and the wait ends.
	Reached func(ago time.Duration) bool
}

// Mirror keeps shadows of a server's subscriptions at its peers, and theirs at this server, so that
// TransferSubscriptions and Republish work when the other has died (Part 4 §6.6.2.4). It is made for
// one server, and works once that has it as Config.Mirror.
type Mirror struct {
	cfg     MirrorConfig
	process uint64 // tells peers a server that has reconnected from one that was restarted

	engine  *engine
	logger  *slog.Logger
	stopped func() bool
	leaving func() bool // subscriptions end for the server's sake, not their clients'

	takeovers, unmirrored atomic.Uint64

	mu    sync.Mutex    // a leaf; it guards the links too
	links []*mirrorLink // replaced, never modified
}

// NewMirror returns a mirror without peers.
func NewMirror(cfg MirrorConfig) *Mirror { return &Mirror{cfg: cfg, process: rand.Uint64()} }

// attach gives a mirror, which may be nil, its server.
func (m *Mirror) attach(v *services) {
	if m == nil {
		return
	}
	m.engine, m.logger, v.engine.mirror = v.engine, v.logger, m
	m.stopped = func() bool { return v.ctx.Err() != nil }
	m.leaving = func() bool { return m.stopped() || v.admission.status.Load() != 0 }
}

// MirrorStats is what a Mirror has, and has done.
type MirrorStats struct {
	Shadows     int    // of other servers' subscriptions
	PeersInStep int    // that are connected, and are waited for
	Takeovers   uint64 // shadows that clients have transferred
	Unmirrored  uint64 // messages that went to clients because a peer was silent for too long
}

// Stats returns the figures of the moment.
func (m *Mirror) Stats() MirrorStats {
	stats := MirrorStats{Shadows: len(m.engine.registry.allShadows()), Takeovers: m.takeovers.Load(), Unmirrored: m.unmirrored.Load()}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.links {
		if !l.closed && !l.lagging {
			stats.PeersInStep++
		}
	}
	return stats
}

func (m *Mirror) allLinks() []*mirrorLink {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.links
}

func (m *Mirror) patience(local net.Addr) time.Duration {
	if m.cfg.Patience == nil {
		return shortPatience
	}
	return max(m.cfg.Patience(local), shortPatience)
}

// receipt is what a message waits for: that a peer has confirmed so many records.
type receipt struct {
	link  *mirrorLink
	count uint64
}

// mayGo reports whether a message that was made at some time has waited enough. A peer's silence
// counts from the oldest record that it has not confirmed, so that all messages wait for it once.
func (m *Mirror) mayGo(receipts []receipt, made, patience time.Duration) bool {
	now := m.engine.schedule.now()
	var silent []*mirrorLink
	shortest := time.Duration(1<<63 - 1)
	m.mu.Lock()
	for _, r := range receipts {
		l := r.link
		if l.confirmed >= r.count || len(l.pending) == 0 {
			continue
		}
		silence := now - l.pending[0].at
		if !l.lagging && now < made+shortPatience { // It may be this process that stood still.
			silence = 0
		}
		silent, shortest = append(silent, l), min(shortest, silence)
	}
	m.mu.Unlock()
	if len(silent) == 0 {
		return true
	}
	if shortest < patience && (shortest < shortPatience || m.cfg.Reached == nil || !m.cfg.Reached(shortest-shortPatience)) {
		return false
	}
	m.unmirrored.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range silent {
		l.lagging = len(l.pending) > 0
	}
	return true
}

// unlist takes out the links that match. m.mu is held.
func (m *Mirror) unlist(match func(*mirrorLink) bool) {
	m.links = slices.DeleteFunc(slices.Clone(m.links), match)
}
