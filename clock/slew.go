// Package clock has what leases rest on: how far the clocks of two machines may run apart, and a clock that goes on while its machine is suspended.
// Sleep is the wait that ends with its context.
package clock

import "time"

// slewShare says how much a clock may gain or lose: one part in 12, or 8.33 %, which is the most that chrony slews by default. Every margin follows from it.
// While a slow clock counts 11 s, a fast one counts 13 s.
const slewShare = 12

const (
	// MaxSlew is by how much a clock's rate may differ from 1.
	MaxSlew = 1.0 / slewShare

	slow, fast = slewShare - 1, slewShare + 1
)

// Longest is the most that any clock counts while another one counts d, 18.2 % more: how long to wait until somebody else's lease of d is over.
func Longest(d time.Duration) time.Duration { return d/slow*fast + (d%slow*fast+slow-1)/slow }

// Shortest is the least that any clock counts while another one counts d, 15.4 % less: how long one may take while somebody else waits for d.
func Shortest(d time.Duration) time.Duration { return d/fast*slow + d%fast*slow/fast }
