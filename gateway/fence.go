package gateway

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/clock"
	"quorate/gateway/source"
	"quorate/mutant"
)

const (
	// rightInterval is how often a write that waits looks at the right.
	rightInterval = 10 * time.Millisecond
	// writeTimeMemory is for how long a writeTime counts after a publish has lowered it: the longest
	// that there can be, for a former holder that has not heard of the publish yet.
	writeTimeMemory = time.Minute
)

// Hold is this server's hold on the right at a moment.
type Hold struct {
	// Term tells one unbroken hold from the next. It is 0 where the right isn't held.
	Term uint64
	// For is how long it has lasted.
	For time.Duration
}

// door is the way of writes to one source, under all versions of its settings.
type door struct {
	// Under Writes.mu.
	writeTime time.Duration
	former    time.Duration // the longest before it
	lowered   time.Time

	turn   chan struct{} // a lock for the following, for which one can stop waiting
	link   *link
	writer *source.Writer
	// term is that of the last writer.
	term atomic.Uint64
}

// noteSources keeps a door for each source, and its writeTimes.
func (w *Writes) noteSources() {
	w.mu.Lock()
	defer w.mu.Unlock()
	doors := map[string]*door{}
	for _, l := range w.cfg.Gateway.links() {
		d, writeTime := w.doors[l.settings.GetId()], l.settings.GetWriteTime().AsDuration()
		if d == nil {
			d = &door{turn: make(chan struct{}, 1)}
		}
		if writeTime < d.writeTime {
			d.former, d.lowered = d.longest(), time.Now()
		}
		d.writeTime, doors[l.settings.GetId()] = writeTime, d
	}
	w.doors = doors
}

func (d *door) longest() time.Duration {
	if time.Since(d.lowered) < writeTimeMemory {
		return max(d.writeTime, d.former)
	}
	return d.writeTime
}

// fenceAt is the fence of a source at a moment.
type fenceAt struct {
	door *door // nil if the source is gone
	link *link // as it is now
	// fenced is false where every server may write. Else term is that of the right, or 0, and wait is
	// how long the writes of its former holder may land yet.
	fenced bool
	term   uint64
	wait   time.Duration
}

func (f fenceAt) held() bool { return !f.fenced || f.term != 0 }

func (w *Writes) fenceOf(id string) fenceAt {
	w.mu.Lock()
	defer w.mu.Unlock()
	f := fenceAt{door: w.doors[id], link: w.cfg.Gateway.current.Load().link(id)}
	if f.door == nil || f.link == nil || f.link.settings.GetWrites() == writesOff {
		return fenceAt{}
	}
	if f.fenced = f.link.settings.GetWrites() != writesAny; !f.fenced {
		return f
	}
	if mutant.NoFence && f.door.term.Load() != 0 {
		f.term = f.door.term.Load()
		return f
	}
	hold := w.cfg.Hold()
	writeTime := max(f.door.longest(), f.link.settings.GetWriteTime().AsDuration())
	f.term, f.wait = hold.Term, clock.Longest(source.DrainTime+writeTime)-hold.For
	return f
}

// pause waits for a moment, and reports whether it is worth going on.
func (w *Writes) pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
	case <-w.ctx.Done():
	}
	return false
}

// carryHere sends an order to its source, in as many requests as the source's limits need. It fails
// with errNoRight alone.
func (w *Writes) carryHere(ctx context.Context, o *order) (results, error) {
	limit := o.link.Limits().Write
	if len(o.calls) > 0 {
		limit = o.link.Limits().Call
	}
	done := make(results, 0, o.size())
	var before []*ua.DataValue
	for len(done) < o.size() {
		n := min(limit, o.size()-len(done))
		writer, l, err := w.writer(ctx, o.link.settings.GetId())
		var response ua.Response
		if err == nil {
			if before == nil {
				before = valuesBefore(ctx, l, o)
			}
			if response, err = writer.Send(ctx, o.request(len(done), len(done)+n)); errors.Is(err, source.ErrNotSent) && writer.Over() {
				continue
			}
		}
		if errors.Is(err, errNoRight) && len(done) == 0 {
			return nil, err
		}
		if err != nil {
			// What follows a request that failed is not sent, as it might overtake that one.
			done = append(done, allWith(statusOfSend(err), n)...)
			done = append(done, allWith(ua.StatusBadOperationAbandoned, o.size()-len(done))...)
			break
		}
		done = append(done, resultsOf(response, n)...)
	}
	w.audit(o, before, done)
	return done, nil
}

// statusOfSend never gives a request that was not sent a status that leaves its fate open.
func statusOfSend(err error) ua.StatusCode {
	status := source.StatusOf(err)
	switch {
	case errors.Is(err, errNoRight):
		return statusNoRight
	case errors.Is(err, source.ErrNotSent) && (fateIsOpen(status) || status == ua.StatusBadRequestCancelledByClient):
		return ua.StatusBadNoCommunication
	}
	return status
}

func fateIsOpen(status ua.StatusCode) bool {
	return status == ua.StatusBadTimeout || status == ua.StatusBadCommunicationError
}

// resultsOf takes the response to n operations apart.
func resultsOf(response ua.Response, n int) results {
	var got results
	switch r := response.(type) {
	case *ua.CallResponse:
		got = r.Results
	case *ua.WriteResponse:
		for _, status := range r.Results {
			got = append(got, &ua.CallMethodResult{StatusCode: status})
		}
	}
	if len(got) != n {
		return allWith(ua.StatusBadCommunicationError, n)
	}
	return got
}

// writer returns the connection over which this server may write to a source now. A new holder of
// the right waits here. The error is errNoRight, or else source.ErrNotSent.
func (w *Writes) writer(ctx context.Context, id string) (*source.Writer, *link, error) {
	for {
		f := w.fenceOf(id)
		switch {
		case f.door == nil || !f.held():
			return nil, nil, errNoRight
		case f.wait > 0:
			if !w.pause(ctx, min(f.wait, rightInterval)) {
				return nil, nil, errNoRight
			}
			continue
		}
		writer, err := w.enter(ctx, f)
		if err == nil {
			return writer, f.link, nil
		}
		if now := w.fenceOf(id); now.term == f.term && now.link == f.link {
			w.cfg.Gateway.cfg.Logger.Debug("no connection for writes", "source", id, "error", err)
			return nil, nil, errors.Join(source.ErrNotSent, ua.StatusBadNoCommunication)
		}
	}
}

// enter returns the writer of a door, or opens one that lasts no longer than the term.
func (w *Writes) enter(ctx context.Context, f fenceAt) (*source.Writer, error) {
	d := f.door
	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := errors.Join(ctx.Err(), w.ctx.Err()); err != nil {
		return nil, err
	}
	if d.writer != nil && d.link == f.link && d.term.Load() == f.term && !d.writer.Over() {
		return d.writer, nil
	}
	fence := source.Fence{Open: func() bool { return true }, WriteTime: f.link.settings.GetWriteTime().AsDuration()}
	if f.fenced && !mutant.NoFence {
		fence.Open, fence.Guard = func() bool { return w.cfg.Hold().Term == f.term }, w.cfg.Guard
	}
	writer, err := f.link.OpenWriter(ctx, fence)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	closed := w.ctx.Err()
	if closed == nil {
		w.running.Go(func() { writer.Run(w.ctx) })
	}
	w.mu.Unlock()
	if closed != nil {
		writer.Run(w.ctx)
		return nil, closed
	}
	d.link, d.writer = f.link, writer
	d.term.Store(f.term)
	return writer, nil
}
