package rpc

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// smallRequest is what a request may hold without counting as bytes in flight. Probes, plain
	// renewals of gate leases and most other calls are that small, so that large ones never keep
	// them out; their number bounds them.
	smallRequest = 4 << 10
	// minRequestRate is how many bytes of a request earn it a second more than MessageTimeout.
	minRequestRate = 1 << 10
	// sweepsPerTimeout is how often within MessageTimeout requests are looked at. Sweeps are the
	// intake's clock: a call reads no other, and a member that stood still blames nobody for it.
	sweepsPerTimeout = 10
)

// excess names the limit for which a request was ended.
type excess int

const (
	excessBytes excess = iota
	excessBytesOfCaller
	excessIncomplete
	excessTime
	excesses
)

// intake counts the requests that come over the network, by gRPC and HTTP together, from their
// first byte until they are answered. Where a limit is reached it ends a request of the caller who
// holds most, the one that has not moved for longest. It never ends a unary call that a service
// has begun, which may have changed something.
type intake struct {
	limits   *Limits
	refusals [excesses]error

	mu     sync.Mutex
	shares map[string]*share
	intakeStats
	sweeps int
}

type intakeStats struct {
	bytes, incomplete int
	ended             [excesses]uint64
}

// share is what one caller holds. It is forgotten at the first sweep that finds no request in it.
type share struct {
	requests, bytes, incomplete int
	// ring links the requests that may be ended; ring.next has not moved for longest.
	ring request
	// large is how many of those count as bytes in flight.
	large int
	// paid is when the debt for its ended requests is over.
	paid time.Time
}

// request is the intake's record of one call. The intake's mutex guards it.
type request struct {
	share      *share // nil once it is over
	prev, next *request
	held       int
	incomplete bool
	// began and moved are the sweeps at which it became incomplete and last grew; arrived is by how
	// many bytes it grew between them.
	began, moved, arrived int
	// refusal is why the intake has ended it.
	refusal error
	// source is told of that under the mutex, and must not block.
	source interface{ cut() }
}

func newIntake(limits *Limits) *intake {
	return &intake{limits: limits, shares: map[string]*share{}, refusals: [excesses]error{
		excessBytes:         exhausted(ReasonTooManyBytes, "this member holds as many bytes of requests as it takes; send fewer large ones at a time"),
		excessBytesOfCaller: exhausted(ReasonTooManyBytes, "this member holds as many bytes of requests as it takes of one certificate; send fewer large ones at a time"),
		excessIncomplete:    exhausted(ReasonTooManyIncomplete, "this member has as many incomplete requests as it takes, and this one has waited longest"),
		excessTime: exhausted(ReasonRequestTooSlow, fmt.Sprintf("the request paused for %v, or came at less than %d bytes a second",
			limits.MessageTimeout, minRequestRate)),
	}}
}

func (in *intake) stats() intakeStats {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.intakeStats
}

// counted is what the request adds to the bytes in flight.
func (r *request) counted() int {
	if r.held <= smallRequest {
		return 0
	}
	return r.held
}

// link makes the request the one that moved last.
func (r *request) link() {
	ring := &r.share.ring
	r.prev, r.next = ring.prev, ring
	r.prev.next, ring.prev = r, r
	r.share.large += min(r.counted(), 1)
}

// unlink keeps the request from being ended.
func (r *request) unlink() {
	if r.next == nil {
		return
	}
	r.prev.next, r.next.prev = r.next, r.prev
	r.prev, r.next = nil, nil
	r.share.large -= min(r.counted(), 1)
}

// The methods from here to sweep need the mutex. Those that take a request do nothing to one that is over.

// open counts a new request of a caller in, as incomplete.
func (in *intake) open(r *request, caller string) {
	s := in.shares[caller]
	if s == nil {
		s = new(share)
		s.ring.prev, s.ring.next = &s.ring, &s.ring
		in.shares[caller] = s
	}
	r.share = s
	s.requests++
	r.link()
	in.mark(r, true)
}

// mark says whether the member waits for more of a request.
func (in *intake) mark(r *request, incomplete bool) {
	if r.share == nil || r.incomplete == incomplete {
		return
	}
	if r.incomplete = incomplete; !incomplete {
		r.share.incomplete--
		in.incomplete--
		return
	}
	r.began, r.moved, r.arrived = in.sweeps, in.sweeps, 0
	r.share.incomplete++
	if in.incomplete++; in.incomplete > in.limits.MaxIncomplete {
		most := in.most(func(s *share) int { return s.incomplete })
		in.end(most.first(func(r *request) bool { return r.incomplete }), excessIncomplete)
	}
}

// hold changes what a request holds, which must not have been handed over.
func (in *intake) hold(r *request, bytes int) {
	if r.share == nil {
		return
	}
	r.unlink()
	before := r.counted()
	r.held += bytes
	r.share.bytes += r.counted() - before
	in.bytes += r.counted() - before
	r.link()
}

// grow notes that bytes of a request have come, which take cost bytes of memory, and makes room.
func (in *intake) grow(r *request, bytes, cost int) {
	if r.next == nil {
		return
	}
	r.moved, r.arrived = in.sweeps, r.arrived+bytes
	in.hold(r, cost)
	// While r is large and not over, there is a request to end.
	for r.share != nil && r.counted() > 0 {
		switch {
		case r.share.bytes > in.limits.MaxBytesPerCertificate:
			in.end(r.share.firstLarge(), excessBytesOfCaller)
		case in.bytes > in.limits.MaxBytes:
			in.end(in.most(func(s *share) int { return s.bytes * min(s.large, 1) }).firstLarge(), excessBytes)
		default:
			return
		}
	}
}

// handOver says that a request is complete and goes to a service that may act on it, unless the
// intake has ended it. It holds its bytes until close.
func (in *intake) handOver(r *request) error {
	in.mark(r, false)
	r.unlink()
	return r.refusal
}

// close counts a request out.
func (in *intake) close(r *request) {
	if r.share == nil {
		return
	}
	in.mark(r, false)
	r.unlink()
	r.share.bytes -= r.counted()
	in.bytes -= r.counted()
	r.share.requests--
	r.share = nil
}

func (in *intake) end(r *request, why excess) {
	in.ended[why]++
	r.refusal = in.refusals[why]
	r.charge()
	in.close(r)
	r.source.cut()
}

// most returns the share that has most of something, of which one has some.
func (in *intake) most(of func(*share) int) (most *share) {
	for _, s := range in.shares {
		if most == nil || of(s) > of(most) {
			most = s
		}
	}
	return most
}

func (s *share) first(matches func(*request) bool) *request {
	for r := s.ring.next; r != &s.ring; r = r.next {
		if matches(r) {
			return r
		}
	}
	return nil
}

// firstLarge prefers an incomplete request to a stream that is being served.
func (s *share) firstLarge() *request {
	if r := s.first(func(r *request) bool { return r.incomplete && r.counted() > 0 }); r != nil {
		return r
	}
	return s.first(func(r *request) bool { return r.counted() > 0 })
}

// sweep ends the incomplete requests that have paused for MessageTimeout, or are that far behind
// minRequestRate.
func (in *intake) sweep() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.sweeps++
	for caller, s := range in.shares {
		for r, next := s.ring.next, (*request)(nil); r != &s.ring; r = next {
			next = r.next
			late := time.Duration(in.sweeps-r.began-sweepsPerTimeout) * in.interval()
			if r.incomplete && (in.sweeps-r.moved > sweepsPerTimeout || late > earned(r.arrived)) {
				in.end(r, excessTime)
			}
		}
		if s.requests == 0 {
			delete(in.shares, caller)
		}
	}
}

// earned is how much longer than MessageTimeout a request of so many bytes may take.
func earned(bytes int) time.Duration { return time.Duration(bytes) * time.Second / minRequestRate }

func (in *intake) interval() time.Duration { return in.limits.MessageTimeout / sweepsPerTimeout }

// run sweeps until ctx ends.
func (in *intake) run(ctx context.Context) {
	sweeps := time.NewTicker(in.interval())
	defer sweeps.Stop()
	for {
		select {
		case <-sweeps.C:
			in.sweep()
		case <-ctx.Done():
			return
		}
	}
}

// headerCost is what the headers of a request hold.
func headerCost(headers map[string][]string) (cost int) {
	for key, values := range headers {
		for _, value := range values {
			cost += len(key) + len(value) + pieceCost
		}
	}
	return cost
}

// holder is the name under which a caller's connections and requests are counted: certificates of
// one name and role count as one.
func (c caller) holder() string { return c.actor().GetRole() + "/" + c.name }
