package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// FarewellBytes is the length of a process's farewell, and of its hash.
const FarewellBytes = sha256.Size

// LeaseTimeOf returns the longest that a lease under a right may last.
func LeaseTimeOf(right *quoratev1.Serving) time.Duration {
	return cmp.Or(right.GetLeaseTime().AsDuration(), MaxLeaseTime)
}

// setTerms gives a right its lease time and its farewell. Both must be true of every lease that is
// still in use. So where the server had a right before they only get looser, unless the leader
// knows better (leases/DESIGN.md).
func setTerms(right, before *quoratev1.Serving, set *quoratev1.RedundantSet, c *logv1.AssignServing) {
	leaseTime, farewell := PoliciesOf(set).LeaseTime, c.GetFarewellHash()
	if before != nil && !c.GetTighten() {
		leaseTime = max(leaseTime, LeaseTimeOf(before))
		if !bytes.Equal(farewell, before.GetFarewellHash()) {
			farewell = nil
		}
	}
	if leaseTime != MaxLeaseTime {
		right.LeaseTime = durationpb.New(leaseTime)
	}
	if len(farewell) == FarewellBytes {
		right.FarewellHash = bytes.Clone(farewell)
	}
}

func assignVersion(c *logv1.Command) uint32 {
	if a := c.GetAssignServing(); a.GetTighten() || len(a.GetFarewellHash()) > 0 {
		return GatewayVersion
	}
	return rolloutVersion
}

// disownAssign drops what rests on the leases that one leader knows of: another may have granted more.
func disownAssign(c *logv1.Command) {
	c.GetAssignServing().Lapsed, c.GetAssignServing().Tighten = nil, false
}

func checkTerms(v *quoratev1.Serving) error {
	if d := LeaseTimeOf(v); d < MinLeaseTime || d > MaxLeaseTime {
		return fmt.Errorf("the right of server %s has the lease time %v", v.GetServer(), d)
	}
	if n := len(v.GetFarewellHash()); n != 0 && n != FarewellBytes {
		return fmt.Errorf("the right of server %s has a farewell of %d bytes", v.GetServer(), n)
	}
	return nil
}
