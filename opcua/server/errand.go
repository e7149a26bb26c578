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

// Limits of errands, the requests that concern the Branch. Bytes are those on the wire.
const (
	// errandTimeout is how long one may take from its arrival, unless its client says less.
	errandTimeout = time.Minute
	// minErrandBytes is what the smallest one counts as, so that a session has 64 at most.
	minErrandBytes = 8 << 10
	// maxSessionErrandBytes bounds those of a session that are not answered yet.
	maxSessionErrandBytes = 512 << 10
	// maxErrandBytes bounds those of all sessions.
	maxErrandBytes = 8 << 20
	// maxErrandSessions bounds the sessions that have any, and so the goroutines and the responses
	// that are being made.
	maxErrandSessions = 256
)

// errand is a request that waits for its answer.
type errand struct {
	ch       secureChannel
	id       uint32
	req      ua.Request
	bytes    int
	deadline time.Time
	reply    chan<- outcome // of one that is part of a trip: takes the answer in place of the client

	ctx    context.Context // ends with the stay, by Cancel, or once the answer is settled
	settle context.CancelCauseFunc
}

// errCancelled is the cause by which Cancel ends an errand.
var errCancelled = errors.New("cancelled by the client")

// stay is the time of one user of a session in the branch.
type stay struct {
	visit  Visit
	ctx    context.Context // ends with the stay
	cancel context.CancelFunc

	// Under errands.mu.
	queue []errand // the first is under way; a goroutine works while there are any
	bytes int
	ended bool
}

// errands is what the errands of all sessions share.
type errands struct {
	turn    chan struct{} // held by the one that may use a processor
	running sync.WaitGroup

	mu       sync.Mutex // held for moments
	bytes    int
	sessions int
}

// queueErrand queues a request and returns answeredLater, or says why not.
func (v *services) queueErrand(s *session, e errand) ua.StatusCode {
	limit := errandTimeout
	if hint := time.Duration(e.req.Header().TimeoutHint) * time.Millisecond; hint > 0 {
		limit = min(limit, hint)
	}
	e.bytes, e.deadline = max(e.ch.RequestSize(), minErrandBytes), time.Now().Add(limit)
	all := &v.errands
	all.mu.Lock()
	defer all.mu.Unlock()
	if s.gone.Load() || v.ctx.Err() != nil {
		return ua.StatusBadSessionClosed
	}
	if s.stay == nil {
		s.stay = &stay{visit: v.cfg.Branch.Enter(s.bound.Load().identity)}
		s.stay.ctx, s.stay.cancel = context.WithCancel(v.ctx)
	}
	st := s.stay
	switch {
	case e.bytes > maxSessionErrandBytes:
		return ua.StatusBadRequestTooLarge
	case st.bytes+e.bytes > maxSessionErrandBytes:
		return ua.StatusBadTooManyOperations
	case all.bytes+e.bytes > maxErrandBytes, len(st.queue) == 0 && all.sessions == maxErrandSessions:
		return ua.StatusBadResourceUnavailable
	}
	e.ctx, e.settle = context.WithCancelCause(st.ctx)
	st.bytes, all.bytes = st.bytes+e.bytes, all.bytes+e.bytes
	if st.queue = append(st.queue, e); len(st.queue) == 1 {
		all.sessions++
		all.running.Go(func() {
			for next, more := e, true; more; next, more = all.done(st) {
				v.runErrand(s, st, next)
			}
		})
	}
	return answeredLater
}

// done forgets the first errand of a stay, and returns the next if there is one.
func (all *errands) done(st *stay) (next errand, more bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	st.bytes, all.bytes = st.bytes-st.queue[0].bytes, all.bytes-st.queue[0].bytes
	if st.queue = slices.Delete(st.queue, 0, 1); len(st.queue) > 0 {
		return st.queue[0], true
	}
	all.sessions--
	if st.ended {
		st.visit.Close()
	}
	return errand{}, false
}

// end ends the stay of a session, if it has one. It waits for nothing: an errand that is under way
// is interrupted, and the visit is closed after the last.
func (all *errands) end(s *session) {
	all.mu.Lock()
	defer all.mu.Unlock()
	st := s.stay
	if st == nil {
		return
	}
	s.stay, st.ended = nil, true
	st.cancel()
	if len(st.queue) == 0 {
		st.visit.Close()
	}
}

// cancelErrands is the Cancel service for errands, and returns how many it has cancelled (Part 4
// §5.7.5). A Call that is under way goes on: its client must learn of the file that it has opened,
// or of the position that it has moved.
func (v *services) cancelErrands(s *session, handle uint32) (count int) {
	all := &v.errands
	var dropped []errand
	all.mu.Lock()
	if st := s.stay; st != nil && len(st.queue) > 0 {
		first := st.queue[0]
		if _, call := first.req.(*ua.CallRequest); !call && first.req.Header().RequestHandle == handle && first.ctx.Err() == nil {
			if first.settle(errCancelled); first.cancelled() && first.reply == nil {
				count++
			}
		}
		waiting := slices.DeleteFunc(st.queue[1:], func(e errand) bool {
			if e.req.Header().RequestHandle != handle {
				return false
			}
			st.bytes, all.bytes = st.bytes-e.bytes, all.bytes-e.bytes
			dropped = append(dropped, e)
			return true
		})
		st.queue = st.queue[:1+len(waiting)]
	}
	all.mu.Unlock()
	for _, e := range dropped {
		e.settle(errCancelled)
		v.answerErrand(s, e, nil, ua.StatusBadRequestCancelledByClient)
		if e.reply == nil {
			count++
		}
	}
	return count
}

func (v *services) answerErrand(s *session, e errand, resp ua.Response, status ua.StatusCode) {
	if e.reply != nil {
		e.reply <- outcome{resp, status}
		return
	}
	v.answer(e.ch, s, e.id, e.req, resp, status)
}

func (e errand) cancelled() bool { return errors.Is(context.Cause(e.ctx), errCancelled) }

// wait lets others have the turn while fn runs.
func (all *errands) wait(fn func()) {
	<-all.turn
	defer func() { all.turn <- struct{}{} }()
	fn()
}

// runErrand answers one. A panic ends its connection and no more, as it would have done there.
func (v *services) runErrand(s *session, st *stay, e errand) {
	v.errands.turn <- struct{}{}
	defer func() {
		<-v.errands.turn
		e.settle(nil)
		if r := recover(); r != nil {
			v.logger.Error("A request ended in a panic.", "remote", e.ch.RemoteAddr(), "panic", r, "stack", string(debug.Stack()))
			e.ch.Close(ua.StatusBadTCPInternalError)
			if e.reply != nil {
				close(e.reply)
			}
		}
	}()
	ctx, cancel := context.WithDeadline(e.ctx, e.deadline)
	defer cancel()
	var resp ua.Response
	status := ua.StatusBadTimeout
	if ctx.Err() == nil {
		view := st.visit.View(ctx, v.errands.wait)
		resp, status = v.dispatch(scope{space: v.space.With(view.Sources()...), view: view, wait: v.errands.wait}, s, e.req)
	}
	if e.settle(nil); e.cancelled() {
		status = ua.StatusBadRequestCancelledByClient
	} else if st.ctx.Err() != nil {
		status = ua.StatusBadRequestInterrupted // Whoever is at the other end now may be another user.
	}
	v.answerErrand(s, e, resp, status)
}
