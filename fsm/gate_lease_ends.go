package fsm

import "time"

// What is here is read by leaders, whose margin for clocks is wider than GateEnd. No command depends on it.

// FormerGateTTL returns what LongestGateTTL was when the setting was last lowered, and for how long that has been so at least; 0 if it never was.
func (s *State) FormerGateTTL() (ttl, since time.Duration) {
	return s.partitions.settings.formerTTL, s.partitions.settings.lowered.since(s.clock.now)
}

// Undrained returns for how long the leases of all instances that are gone without a word have been over, by GateEnd, and whether there ever was one.
func (s *State) Undrained() (since time.Duration, ever bool) {
	return s.instances.undrained.since(s.clock.now), s.instances.undrained.ever()
}
