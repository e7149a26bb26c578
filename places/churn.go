package places

import (
	"net"
	"time"
)

// Who connects again whenever he is pushed out would have the server do nothing but handshakes. So
// each connection that loses its place costs its address time, and while that owes more than
// freeDebt its new connections are closed at once. That leaves it 500 at a time, and 100 a second.
const (
	expelledDebt = 10 * time.Millisecond
	freeDebt     = 5 * time.Second
)

// charge adds a connection that loses its place to the debt of its address. The mutex is held.
func (h *holder) charge() {
	now := time.Now()
	h.paid = now.Add(min(max(h.paid.Sub(now), 0), freeDebt) + expelledDebt)
}

// turnsAway says whether a new connection is of an address that owes too much, and counts it if so.
func (t *Table) turnsAway(conn net.Conn) bool {
	host := hostOf(conn.RemoteAddr())
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.addresses[host]
	if h == nil || time.Until(h.paid) <= freeDebt {
		return false
	}
	t.closed[StrangersPerAddress]++
	return true
}
