package leases

import (
	"crypto/sha256"
	"slices"
	"time"

	"quorate/clock"
	"quorate/fsm"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// terms are those of a lease: how long it lasts, and whose it is. In a right they are what holds
// for every lease that is in use under it.
type terms struct {
	time time.Duration
	// process is the hash of a farewell; empty stands for any process.
	process string
}

func termsOf(right *quoratev1.Serving) terms {
	return terms{fsm.LeaseTimeOf(right), string(right.GetFarewellHash())}
}

// termsFor returns the terms of the lease that a question asks for.
func termsFor(set *quoratev1.RedundantSet, req *peerv1.RenewServingRequest) terms {
	t := terms{time: fsm.PoliciesOf(set).LeaseTime}
	if fsm.IsGateway(set) {
		t.process = string(req.GetFarewellHash())
	}
	return t
}

// cover says whether a lease may be granted under a right of these terms.
func (t terms) cover(lease terms) bool {
	return t.time >= lease.time && (t.process == "" || t.process == lease.process)
}

// grant notes a lease.
func (b *servingLeases) grant(server string, t terms, conn uint64, now time.Duration) {
	g := b.grants[server]
	if g.terms != t {
		g.former = max(g.former, g.end)
	}
	b.grants[server] = granted{end: now + clock.Longest(t.time), former: g.former, terms: t, conn: conn}
}

// mayTighten says whether every lease that a server can be using has these terms.
func (b *servingLeases) mayTighten(right *quoratev1.Serving, t terms, now time.Duration) bool {
	g := b.grants[right.GetServer()]
	return g.terms == t && now >= max(g.former, b.opened+clock.Longest(fsm.LeaseTimeOf(right)))
}

// left is how long it takes until the holder of a right certainly has no healthy lease, by its own
// clock; 0 or less if it has none.
func (b *servingLeases) left(right *quoratev1.Serving, now time.Duration) time.Duration {
	g := b.grants[right.GetServer()]
	if g.given || b.hasEnded(string(right.GetFarewellHash())) {
		return 0
	}
	return max(g.end, g.former, b.opened+clock.Longest(fsm.LeaseTimeOf(right))) - now
}

// hashes returns the processes whose farewells these are.
func hashes(farewells [][]byte) (processes []string) {
	for _, secret := range farewells {
		hash := sha256.Sum256(secret)
		processes = append(processes, string(hash[:]))
	}
	return processes
}

// hasEnded says whether somebody shows the farewell of a process.
func (b *servingLeases) hasEnded(process string) bool {
	if process == "" {
		return false
	}
	for _, s := range b.said {
		if slices.Contains(s.ended, process) {
			return true
		}
	}
	return false
}
