package redundancy

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"quorate/fsm"
	"quorate/leases"
)

// resignLimit bounds how long a server that stops waits until another one has the right.
const resignLimit = 500 * time.Millisecond

// farewells are this process's secret, and those of processes that have ended. Whoever shows one to
// a leader proves that its process uses no lease, and never will.
type farewells struct {
	secret, hash []byte
	resigned     atomic.Bool

	mu sync.Mutex
	// shown are the newest of others; count is how many there ever were.
	shown [][]byte
	count uint64
}

func newFarewells() *farewells {
	secret := make([]byte, fsm.FarewellBytes)
	_, _ = rand.Read(secret) // It never fails.
	hash := sha256.Sum256(secret)
	return &farewells{secret: secret, hash: hash[:]}
}

func (f *farewells) others() (shown [][]byte, count uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.shown), f.count
}

// Farewell returns this process's secret. Whoever is given it must tell it to nobody before the
// process has ended, and all that it did by its right is undone.
func (m *Manager) Farewell() []byte { return bytes.Clone(m.farewells.secret) }

// Bid shows another process's farewell to the leader at once. It doesn't block. What is not the
// farewell of a process that has a right, or is a Primary, is ignored by the leader.
func (m *Manager) Bid(secret []byte) {
	f := m.farewells
	if len(secret) != fsm.FarewellBytes || bytes.Equal(secret, f.secret) {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.ContainsFunc(f.shown, func(known []byte) bool { return bytes.Equal(known, secret) }) {
		return
	}
	f.shown = append(f.shown, bytes.Clone(secret))
	// One place is kept for its own.
	f.shown = f.shown[max(len(f.shown)-(leases.MaxFarewells-1), 0):]
	f.count++
	m.wake()
}

// Resign gives the right back for good, in a gateway set: the level is NoData from now on. It returns
// when another server has the right, or none is going to. Run must not have ended.
func (m *Manager) Resign(ctx context.Context) {
	set, _, _ := m.group.Local().State.Server(m.member)
	if !fsm.IsGateway(set) {
		return
	}
	m.farewells.resigned.Store(true)
	m.wake()
	ctx, cancel := context.WithTimeout(ctx, resignLimit)
	defer cancel()
	for {
		changed := m.group.Changed()
		st, next := m.standings.get()
		_, holds := m.group.Local().State.Serving(m.member)
		if st.resigned && (!holds || set.GetPolicies().GetStandIn() == 0 || len(set.GetServers()) == 1) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-next:
		}
	}
}
