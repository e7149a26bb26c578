package server

import (
	"context"
	"errors"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"
)

// Limits of trips, the requests that wait for other servers. Each counts at every holder that it
// visits, with its bytes on the wire.
const (
	// tripTimeout is how long one may take from its arrival, unless its client says less.
	tripTimeout = time.Minute
	// minTripBytes is what the smallest one counts as, so that a session has 1,024 at a holder.
	minTripBytes = 4 << 10
	// maxSessionTripBytes bounds those of one session at one holder, unless there is only one.
	maxSessionTripBytes = 4 << 20
	// maxTripBytes bounds those of all sessions at one holder.
	maxTripBytes = 32 << 20
)

// trip is a request that names remote nodes. It is answered on a goroutine of its own, unless
// it visits no holder.
type trip struct {
	holders []string
	// own is the part of the request that is this server's, or nil. It is carried out at once, in
	// the order of the session's other requests.
	own ua.Request
	// run makes the answer, and returns when ctx ends. own waits for the answer to that part.
	run func(ctx context.Context, own func() (ua.Response, ua.StatusCode)) (ua.Response, ua.StatusCode)
	// ordered is for what changes something. It begins when the session's earlier ordered trips to
	// the same holders are over. From then on neither Cancel nor the end of the session stops it.
	ordered bool

	ch     secureChannel
	id     uint32
	req    ua.Request
	bytes  int
	cancel context.CancelCauseFunc
	after  []<-chan struct{} // the ordered trips before it
	over   chan struct{}     // of an ordered one: closed when it and all before it are

	settled bool // under trips.mu: it is too late to cancel it
}

// visit notes a holder that the trip waits for.
func (t *trip) visit(holder string) {
	if !slices.Contains(t.holders, holder) {
		t.holders = append(t.holders, holder)
	}
}

// trips is what the trips of all sessions share.
type trips struct {
	running sync.WaitGroup

	mu    sync.Mutex // held for moments
	bytes map[string]int
}

// travels are the trips of a session, under trips.mu.
type travels struct {
	list  []*trip // oldest first
	bytes map[string]int
}

// errInterrupted is the cause by which the end of a session, or a new user, ends its trips.
var errInterrupted = errors.New("the session has ended or has another user")

// startTrip answers a request that needs no other server. For any other it returns answeredLater,
// or says why not, before anything of it is done.
func (v *services) startTrip(s *session, ch secureChannel, requestID uint32, req ua.Request, t *trip) (ua.Response, ua.StatusCode) {
	t.ch, t.id, t.req, t.bytes = ch, requestID, req, max(ch.RequestSize(), minTripBytes)
	slow := t.own != nil && v.concernsBranch(s, t.own)
	if len(t.holders) == 0 && !slow {
		return t.run(v.ctx, func() (ua.Response, ua.StatusCode) { return v.dispatch(scope{space: v.space}, s, t.own) })
	}
	limit := tripTimeout
	if hint := time.Duration(req.Header().TimeoutHint) * time.Millisecond; hint > 0 {
		limit = min(limit, hint)
	}
	ctx, cancel := context.WithCancelCause(v.ctx)
	t.cancel = cancel
	if status := v.admitTrip(s, t); status != ua.StatusOK {
		cancel(nil)
		return nil, status
	}
	own := make(chan outcome, 1)
	go v.runTrip(ctx, s, t, limit, own)
	defer func() {
		if !slow {
			close(own) // Also after a panic, so that the trip ends.
		}
	}()
	if slow {
		if status := v.queueErrand(s, errand{ch: ch, req: t.own, reply: own}); status != answeredLater {
			own <- outcome{status: status}
		}
	} else if t.own != nil {
		resp, status := v.dispatch(scope{space: v.space}, s, t.own)
		own <- outcome{resp, status}
	}
	return nil, answeredLater
}

// outcome is the answer to a part of a request.
type outcome struct {
	resp   ua.Response
	status ua.StatusCode
}

// admitTrip counts a trip in, and finds those that it has to wait for.
func (v *services) admitTrip(s *session, t *trip) ua.StatusCode {
	all, mine := &v.trips, &s.travels
	all.mu.Lock()
	defer all.mu.Unlock()
	if s.gone.Load() || v.ctx.Err() != nil {
		return ua.StatusBadSessionClosed
	}
	for _, h := range t.holders {
		switch {
		case mine.bytes[h] > 0 && mine.bytes[h]+t.bytes > maxSessionTripBytes:
			return ua.StatusBadTooManyOperations
		case all.bytes[h]+t.bytes > maxTripBytes:
			return ua.StatusBadResourceUnavailable
		}
	}
	for _, h := range t.holders {
		count(&all.bytes, h, t.bytes)
		count(&mine.bytes, h, t.bytes)
		if !t.ordered {
			continue
		}
		for _, earlier := range slices.Backward(mine.list) {
			if earlier.ordered && slices.Contains(earlier.holders, h) {
				t.after = append(t.after, earlier.over)
				break
			}
		}
	}
	if t.ordered {
		t.over = make(chan struct{})
	}
	mine.list = append(mine.list, t)
	all.running.Add(1)
	return ua.StatusOK
}

// count adds to the bytes at a holder.
func count(bytes *map[string]int, holder string, n int) {
	if *bytes == nil {
		*bytes = map[string]int{}
	}
	if (*bytes)[holder] += n; (*bytes)[holder] == 0 {
		delete(*bytes, holder)
	}
}

// runTrip answers one. A panic ends its connection and no more, as it would have done there.
func (v *services) runTrip(whole context.Context, s *session, t *trip, limit time.Duration, own <-chan outcome) {
	defer v.trips.done(s, t)
	defer func() {
		if r := recover(); r != nil {
			v.logger.Error("A request ended in a panic.", "remote", t.ch.RemoteAddr(), "panic", r, "stack", string(debug.Stack()))
			t.ch.Close(ua.StatusBadTCPInternalError)
		}
	}()
	ctx, cancel := context.WithTimeout(whole, limit)
	defer cancel()
	if t.ordered {
		for _, earlier := range t.after {
			select {
			case <-earlier:
			case <-ctx.Done():
			}
		}
		v.trips.settle(t)
	}
	var resp ua.Response
	status := ua.StatusBadTimeout
	if ctx.Err() == nil {
		resp, status = t.run(ctx, func() (ua.Response, ua.StatusCode) {
			if o, ok := <-own; ok {
				return o.resp, o.status
			}
			return nil, ua.StatusBadInternalError
		})
	}
	v.trips.settle(t)
	switch cause := context.Cause(whole); {
	case errors.Is(cause, errCancelled):
		status = ua.StatusBadRequestCancelledByClient
	case cause != nil:
		status = ua.StatusBadRequestInterrupted // Whoever is at the other end now may be another user.
	}
	v.answer(t.ch, s, t.id, t.req, resp, status)
}

func (all *trips) settle(t *trip) {
	all.mu.Lock()
	defer all.mu.Unlock()
	t.settled = true
}

// done counts a trip out. One that gave up waiting keeps its place in the order until its turn.
func (all *trips) done(s *session, t *trip) {
	t.cancel(nil)
	for _, earlier := range t.after {
		<-earlier
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, h := range t.holders {
		count(&all.bytes, h, -t.bytes)
		count(&s.travels.bytes, h, -t.bytes)
	}
	i := slices.Index(s.travels.list, t)
	s.travels.list = slices.Delete(s.travels.list, i, i+1)
	if t.ordered {
		close(t.over)
	}
	all.running.Done()
}

// stop ends those trips of a session that are chosen and can still be ended, and counts them.
func (all *trips) stop(s *session, cause error, chosen func(*trip) bool) (n int) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, t := range s.travels.list {
		if !t.settled && chosen(t) {
			t.settled = true
			t.cancel(cause)
			n++
		}
	}
	return n
}

// cancel is the Cancel service for trips (Part 4 §5.7.5). An ordered one of which this server has
// done its part goes on: its client must learn what became of that.
func (all *trips) cancel(s *session, handle uint32) int {
	return all.stop(s, errCancelled, func(t *trip) bool {
		return t.req.Header().RequestHandle == handle && (!t.ordered || t.own == nil)
	})
}

// end interrupts the trips of a session that has ended or has another user. It waits for nothing.
func (all *trips) end(s *session) { all.stop(s, errInterrupted, func(*trip) bool { return true }) }
