package login

import (
	"crypto/sha256"
	"net"
	"net/netip"
	"sync"
	"time"
)

// The delays after failures: the first ones are free, then each doubles the wait.
const (
	freeClientFailures = 3
	freeSharedFailures = 10
	firstDelay         = 250 * time.Millisecond
	// maxClientDelay and maxSharedDelay are short enough for a login to sit them out, also behind
	// a guess that came first.
	maxClientDelay = 2 * time.Second
	maxSharedDelay = 500 * time.Millisecond
	// maxGuardWait is how long a login waits for guesses until it is told that the server is busy.
	maxGuardWait = 6 * time.Second
	// forgetAfter is how long a failure counts.
	forgetAfter = 15 * time.Minute
	// maxTracked bounds the keys of which a guard counts failures. The oldest make room.
	maxTracked = 4_096
)

// guard counts failures by key, and lets the logins of a key in one by one, in the order in which
// they came, each once the delay after the last failure is over.
type guard struct {
	free int
	most time.Duration
	now  func() time.Time

	mu     sync.Mutex
	byKey  map[string]failures
	queues map[string]*queue // of the keys that somebody is logging in by
}

type failures struct {
	count int
	last  time.Time
}

type queue struct {
	turn   chan struct{}
	length int
}

func newGuard(free int, most time.Duration, now func() time.Time) *guard {
	return &guard{free: free, most: most, now: now, byKey: map[string]failures{}, queues: map[string]*queue{}}
}

// enter waits until a key may be tried, and returns what ends the try; nil if late came first.
func (g *guard) enter(key string, late <-chan time.Time) (leave func()) {
	g.mu.Lock()
	q := g.queues[key]
	if q == nil {
		q = &queue{turn: make(chan struct{}, 1)}
		g.queues[key] = q
	}
	q.length++
	g.mu.Unlock()
	quit := func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if q.length--; q.length == 0 {
			delete(g.queues, key)
		}
	}
	select {
	case q.turn <- struct{}{}:
	case <-late:
		quit()
		return nil
	}
	leave = func() {
		<-q.turn
		quit()
	}
	if wait := g.wait(key); wait > 0 {
		select {
		case <-time.After(wait):
		case <-late:
			leave()
			return nil
		}
	}
	return leave
}

// wait is how long it is until a key may be tried.
func (g *guard) wait(key string) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	f := g.byKey[key]
	if f.count <= g.free {
		return 0
	}
	// The shift is bounded, so that it can't overflow.
	return min(firstDelay<<min(f.count-g.free-1, 16), g.most) - g.now().Sub(f.last)
}

func (g *guard) failed(key string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.now()
	f, ok := g.byKey[key]
	if ok && now.Sub(f.last) >= forgetAfter {
		f.count = 0
	}
	if !ok && len(g.byKey) >= maxTracked {
		g.makeRoom(now)
	}
	f.count, f.last = f.count+1, now
	g.byKey[key] = f
}

// makeRoom forgets what no longer counts, and the oldest in any case. It looks at all, which is nothing beside the argon2
// that each failure has cost.
func (g *guard) makeRoom(now time.Time) {
	oldest := ""
	for key, f := range g.byKey {
		if now.Sub(f.last) >= forgetAfter {
			delete(g.byKey, key)
		} else if oldest == "" || f.last.Before(g.byKey[oldest].last) {
			oldest = key
		}
	}
	if len(g.byKey) >= maxTracked {
		delete(g.byKey, oldest)
	}
}

// addressKey is by what an address is counted: an IPv6 one by its /64, of which every host has all.
func addressKey(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return host
	}
	ip = ip.Unmap().WithZone("")
	if ip.Is4() {
		return ip.String()
	}
	prefix, _ := ip.Prefix(64)
	return prefix.String()
}

// memo is a set of keyed hashes that begins anew when it has maxRemembered.
type memo struct {
	mu   sync.Mutex
	keys map[[sha256.Size]byte]struct{}
}

func (m *memo) has(key [sha256.Size]byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.keys[key]
	return ok
}

func (m *memo) add(key [sha256.Size]byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, there := m.keys[key]; m.keys == nil || !there && len(m.keys) >= maxRemembered {
		m.keys = map[[sha256.Size]byte]struct{}{}
	}
	m.keys[key] = struct{}{}
}
