package rpc

import "time"

// A caller who replaces each request that is ended would keep the processors busy with reading what
// is thrown away. So each ended request costs its caller time. While he owes more than freeDebt,
// nothing is read of his large requests, nor on his connections that have had one ended.
const (
	largeRequestDebt = 20 * time.Millisecond
	smallRequestDebt = time.Millisecond
	freeDebt         = 500 * time.Millisecond
	maxPause         = 2 * time.Second
	// A call that begins while its caller has manyIncomplete, on a connection with manyCalls, costs
	// as one that is ended.
	manyIncomplete, manyCalls = 1024, 64
)

// charge adds a request to its caller's debt. The mutex is held.
func (r *request) charge() {
	cost, now := smallRequestDebt, time.Now()
	if r.counted() > 0 {
		cost = largeRequestDebt
	}
	r.share.paid = now.Add(min(max(r.share.paid.Sub(now), 0)+cost, freeDebt+maxPause))
}

// pause returns how long a caller has to wait. The mutex is held.
func (in *intake) pause(caller string) time.Duration {
	s := in.shares[caller]
	if s == nil || s.paid.IsZero() {
		return 0
	}
	return time.Until(s.paid) - freeDebt
}
