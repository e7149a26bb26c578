// Package places shares the places of a listener among connections, so that whoever holds many
// keeps nobody else out.
//
// A connection is a stranger until it has shown an identity. Strangers take the places that are
// free, and push out only each other. One that shows an identity where all places are taken gets
// that of whoever has most.
package places

import (
	"cmp"
	"container/list"
	"net"
	"sync"
	"sync/atomic"
)

// Spare is how many strangers there may be when connections with an identity hold all places:
// a newcomer needs a place to show who he is.
const Spare = 256

// Limits bound the connections of one listener. Zero means no bound.
type Limits struct {
	// Connections bounds all together, but for Spare.
	Connections int
	// PerAddress and PerIdentity bound the connections that have shown an identity.
	PerAddress, PerIdentity int
	// Strangers and StrangersPerAddress bound those that have not.
	Strangers, StrangersPerAddress int
}

// Reason names the limit for which a connection was closed.
type Reason int

// The reasons: one for each of Limits, and one for MaxStrangerBytes.
const (
	Connections Reason = iota
	PerAddress
	PerIdentity
	Strangers
	StrangersPerAddress
	StrangerBytes
	reasons
)

// Stats is what a table holds, and how many connections it has closed.
type Stats struct {
	Known, Strangers int
	Closed           [reasons]uint64
}

// Table holds the places of one listener.
type Table struct {
	limits Limits
	// uses orders the uses of all connections.
	uses atomic.Uint64

	mu                    sync.Mutex
	strangers, known      list.List // of *Place, oldest first
	addresses, identities map[string]*holder
	closed                [reasons]uint64
}

// holder is an address or an identity that has connections.
type holder struct {
	name      string
	known     int
	strangers list.List // of *Place, oldest first
	// pushedOut says that an address has lost a connection to a limit, and has not waited for it yet.
	pushedOut bool
}

// Place is that of one connection.
type Place struct {
	table *Table
	conn  net.Conn
	calls atomic.Int64
	used  atomic.Uint64
	// identified is set once identity is.
	identified atomic.Bool

	// The table's mutex guards the rest.
	address, identity  *holder
	inTable, inAddress *list.Element // nil once it has left; inAddress is a stranger's
}

// NewTable makes a table in which all places are free.
func NewTable(limits Limits) *Table {
	return &Table{limits: limits, addresses: map[string]*holder{}, identities: map[string]*holder{}}
}

// Stats returns the figures of now.
func (t *Table) Stats() Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Stats{Known: t.known.Len(), Strangers: t.strangers.Len(), Closed: t.closed}
}

// Admit gives a new connection a place as a stranger, and closes another stranger if it is one too
// many. The place is to be given back with Leave.
func (t *Table) Admit(conn net.Conn) *Place {
	p := &Place{table: t, conn: conn}
	host := hostOf(conn.RemoteAddr())
	t.mu.Lock()
	p.address = holderOf(t.addresses, host)
	p.inTable, p.inAddress = t.strangers.PushBack(p), p.address.strangers.PushBack(p)
	victim, reason := t.strangerTooMany(p.address)
	if victim != nil {
		t.expel(victim, reason)
	}
	t.mu.Unlock()
	if victim != nil {
		_ = victim.conn.Close()
	}
	return p
}

// strangerTooMany returns who has to go after one more came from an address: the oldest stranger.
// An address that has most of them pays with its own oldest, so that its flood does not push out
// a slow handshake from elsewhere.
func (t *Table) strangerTooMany(from *holder) (*Place, Reason) {
	all, own := t.strangers.Len(), from.strangers.Len()
	var reason Reason
	switch {
	case over(own, t.limits.StrangersPerAddress):
		return placeOf(from.strangers.Front()), StrangersPerAddress
	case over(all, t.limits.Strangers):
		reason = Strangers
	case all > Spare && over(all+t.known.Len(), t.limits.Connections):
		reason = Connections
	default:
		return nil, 0
	}
	if 2*own > all {
		return placeOf(from.strangers.Front()), reason
	}
	return placeOf(t.strangers.Front()), reason
}

// Identify says whose the connection is, and reports whether it keeps its place. Where a limit is
// reached another connection is closed, or this one. Only the first identity counts.
func (p *Place) Identify(identity string) bool {
	t := p.table
	t.mu.Lock()
	if p.inTable == nil || p.identity != nil {
		defer t.mu.Unlock()
		return p.inTable != nil
	}
	t.strangers.Remove(p.inTable)
	p.address.strangers.Remove(p.inAddress)
	p.inTable, p.inAddress, p.identity = t.known.PushBack(p), nil, holderOf(t.identities, identity)
	p.address.known++
	p.identity.known++
	p.identified.Store(true)
	p.Touch()
	var victims []*Place
	for p.inTable != nil {
		victim, reason := t.knownTooMany(p)
		if victim == nil {
			break
		}
		t.expel(victim, reason)
		victims = append(victims, victim)
	}
	stays := p.inTable != nil
	t.mu.Unlock()
	for _, victim := range victims {
		_ = victim.conn.Close()
	}
	return stays
}

// Identity returns whose the connection is, if it has shown that and still has its place.
func (p *Place) Identity() (identity string, known bool) {
	p.table.mu.Lock()
	defer p.table.mu.Unlock()
	if p.identity == nil || p.inTable == nil {
		return "", false
	}
	return p.identity.name, true
}

// knownTooMany returns who has to go after a newcomer has shown its identity.
func (t *Table) knownTooMany(newcomer *Place) (*Place, Reason) {
	switch {
	case over(newcomer.identity.known, t.limits.PerIdentity):
		return t.weakest(newcomer, func(p *Place) bool { return p.identity == newcomer.identity }), PerIdentity
	case over(newcomer.address.known, t.limits.PerAddress):
		return t.weakest(newcomer, func(p *Place) bool { return p.address == newcomer.address }), PerAddress
	case over(t.known.Len(), t.limits.Connections):
		return t.weakest(newcomer, func(*Place) bool { return true }), Connections
	}
	return nil, 0
}

// claim is how a connection stands when one has to go.
type claim struct {
	ofIdentity, ofAddress int
	calls                 int64 // 1 for any number
	used                  uint64
}

func (p *Place) claim() claim {
	return claim{p.identity.known, p.address.known, min(p.calls.Load(), 1), p.used.Load()}
}

// weakest returns the connection that makes room for a newcomer: one of the identity that has most,
// idle if there is one, from the address that has most, unused for longest. Nobody loses one to
// somebody who has more, nor a busy one to somebody who has as many: then it is the newcomer.
func (t *Table) weakest(newcomer *Place, among func(*Place) bool) *Place {
	victim, own := newcomer, newcomer.claim()
	var least claim
	for e := t.known.Front(); e != nil; e = e.Next() {
		p := placeOf(e)
		if p == newcomer || !among(p) {
			continue
		}
		c := p.claim()
		if c.ofIdentity < own.ofIdentity || c.calls > 0 && c.ofIdentity == own.ofIdentity && c.ofAddress <= own.ofAddress {
			continue
		}
		if victim == newcomer || cmp.Or(cmp.Compare(least.ofIdentity, c.ofIdentity), cmp.Compare(c.calls, least.calls),
			cmp.Compare(least.ofAddress, c.ofAddress), cmp.Compare(c.used, least.used)) < 0 {
			victim, least = p, c
		}
	}
	return victim
}

// Touch notes that the connection is used now.
func (p *Place) Touch() { p.used.Store(p.table.uses.Add(1)) }

// Begin notes that a call is served on the connection, which is busy until End.
func (p *Place) Begin() { p.calls.Add(1) }

// End notes the end of a call.
func (p *Place) End() {
	p.Touch()
	p.calls.Add(-1)
}

// Leave gives the place back, if that has not happened yet. It does not close the connection.
func (p *Place) Leave() {
	p.table.mu.Lock()
	defer p.table.mu.Unlock()
	p.table.remove(p)
}

// expel takes a place away for a reason. The caller closes the connection, without the mutex.
func (t *Table) expel(p *Place, reason Reason) {
	if p.inTable != nil {
		t.closed[reason]++
		p.address.pushedOut = true
	}
	t.remove(p)
}

func (t *Table) remove(p *Place) {
	switch {
	case p.inTable == nil:
		return
	case p.identity == nil:
		t.strangers.Remove(p.inTable)
		p.address.strangers.Remove(p.inAddress)
	default:
		t.known.Remove(p.inTable)
		p.address.known--
		if p.identity.known--; p.identity.known == 0 {
			delete(t.identities, p.identity.name)
		}
	}
	p.inTable, p.inAddress = nil, nil
	if p.address.known+p.address.strangers.Len() == 0 {
		delete(t.addresses, p.address.name)
	}
}

func over(n, limit int) bool { return limit > 0 && n > limit }

func placeOf(e *list.Element) *Place {
	p, _ := e.Value.(*Place)
	return p
}

func holderOf(holders map[string]*holder, name string) *holder {
	h := holders[name]
	if h == nil {
		h = &holder{name: name}
		holders[name] = h
	}
	return h
}

func hostOf(address net.Addr) string {
	host, _, err := net.SplitHostPort(address.String())
	if err != nil {
		return address.String()
	}
	return host
}
