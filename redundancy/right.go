package redundancy

import "time"

// Right is a server's hold on the Healthy serving lease at a moment. No two servers of a set have it
// at once, whatever the policies make of their levels (leases/DESIGN.md).
type Right struct {
	// Held says that the server has the lease, and is fit to use it.
	Held bool
	// For is since when it has had it without a break, and Left for how long it has it yet unless it
	// gives it back. Both are 0 where it isn't held.
	For, Left time.Duration
	// Term tells one unbroken hold from the next. It is 0 where the right isn't held.
	Term uint64
}

// hold is an unbroken hold on the right.
type hold struct {
	term  uint64
	since time.Duration
}

// Right returns the right as it is at the call. Like Level it takes no lock while nothing changes.
// Subscribers hear that it was given back before the group does.
func (m *Manager) Right() Right {
	j := m.current()
	if m.group.Diverged() || m.beat.Load() == 0 || m.stalled() {
		return Right{}
	}
	now := m.elapsed()
	if !j.holds(now) {
		return Right{}
	}
	return Right{Held: true, For: now - j.hold.since, Left: j.lease.healthy - now, Term: j.hold.term}
}

func (j *judgement) holds(now time.Duration) bool { return j.wants && now < j.lease.healthy }

// holdAfter continues the hold of the last judgement, or begins one that counts if j has the right.
func (j *judgement) holdAfter(last *judgement, now time.Duration) hold {
	switch {
	case last == nil:
		return hold{term: 1, since: now}
	case last.holds(now) && last.epoch == j.epoch:
		return last.hold
	}
	return hold{term: last.hold.term + 1, since: now}
}
