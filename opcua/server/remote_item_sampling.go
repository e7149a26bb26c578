package server

import (
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// remoteItem is the Sink of an item. Its lock comes after those of the hub and of the feed, and
// before sub.queueMu; it guards the item's filter and reference too.
//
// Other servers deliver in bursts, and with jitter, so the sampling interval (Part 4 §5.13.1.2) goes
// by the values' own times and is kept on average: each value that is queued costs one interval, time
// pays that off, and a value has to wait while a whole interval or more is owed. So a value that is
// early after one that was late is not lost.
type remoteItem struct {
	item *item
	tap  Tap         // under hub.mu; nil while the item is disabled
	part space.Range // of the value; nil is the whole

	mu         sync.Mutex
	events     *ua.EventFilter // as it is forwarded
	interval   time.Duration
	timestamps ua.TimestampsToReturn
	latest     *ua.DataValue // as it came
	span       float64
	owed       time.Duration // at the time of latest
	waits      bool          // latest has not been offered to the queue
	timer      *timer        // offers it, if no later value does
	due        time.Duration // of timer
}

// maxOwed bounds what an item owes, in intervals, where values' times pass slower than ours.
const maxOwed = 3

// begin taps the feed, if the item does not yet. The hub is locked.
func (r *remoteItem) begin(key watchKey) {
	if r.tap != nil {
		return
	}
	r.mu.Lock()
	r.interval, r.timestamps, r.owed = key.interval, key.timestamps, 0
	want := r.item.want(key, r.item.filter, r.events)
	r.mu.Unlock()
	r.tap = r.item.sub.engine.feed.Tap(want, r)
}

// end undoes begin.
func (r *remoteItem) end() {
	if r.tap == nil {
		return
	}
	r.tap.Close()
	r.tap = nil
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latest, r.waits, r.item.reference = nil, false, nil
	if r.timer != nil {
		r.item.sub.engine.schedule.stop(r.timer)
	}
}

// Value samples a value. One of another quality than the last waits for nothing.
func (r *remoteItem) Value(s Sample) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.latest
	r.span = s.Span
	if before == nil || s.Interval >= r.interval || (before.Status^s.Value.Status)>>16 != 0 {
		if r.waits {
			r.offer()
		}
		r.latest, r.owed = s.Value, 0
		r.offer()
		return
	}
	passed := between(before, s.Value)
	if r.waits && r.owed-passed < r.interval { // Its time has come before this value did.
		r.offer()
	}
	r.latest, r.owed = s.Value, max(r.owed-passed, 0)
	if r.owed < r.interval {
		r.offer()
	} else if !r.waits {
		r.wait()
	}
}

// between returns the time from one value to the next, by the clock that has moved on. Where none
// has, a clock was set back or the values are of one moment, and neither may hold up what follows.
func between(a, b *ua.DataValue) time.Duration {
	if d := b.SourceTimestamp.Sub(a.SourceTimestamp); d > 0 && !a.SourceTimestamp.IsZero() {
		return d
	}
	return b.ServerTimestamp.Sub(a.ServerTimestamp).Abs()
}

// wait has the latest value offered when its time has come. r.mu is held.
func (r *remoteItem) wait() {
	schedule := r.item.sub.engine.schedule
	if r.timer == nil {
		r.timer = &timer{order: orderSample, fire: r.waited}
	}
	r.waits, r.due = true, schedule.now()+min(r.owed-r.interval, r.interval)
	schedule.set(r.timer, r.due)
}

func (r *remoteItem) waited(now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waits && now >= r.due {
		r.offer()
	}
}

// offer queues the latest value if it passes the filter. r.mu is held.
func (r *remoteItem) offer() {
	it, dv := r.item, r.cut(r.latest)
	r.waits = false
	if it.reference != nil {
		filter := it.filter
		if filter.percent {
			filter.deadband *= r.span / 100
		}
		if !filter.passes(compare(it.reference, dv), it.reference, dv) {
			return
		}
	}
	it.reference = dv
	r.owed = min(r.owed+r.interval, maxOwed*r.interval)
	it.bound(weigh(dv.Value))
	it.push(r.stamped(dv))
}

// cut returns the part of a value that the item's index range names.
func (r *remoteItem) cut(dv *ua.DataValue) *ua.DataValue {
	if r.part == nil || isBad(dv.Status) {
		return dv
	}
	c := *dv
	status := ua.StatusBadIndexRangeNoData
	if dv.Value != nil {
		c.Value, status = r.part.Slice(dv.Value)
	}
	if status != ua.StatusOK {
		c.Value, c.Status = nil, status
	}
	c.UpdateMask()
	return &c
}

// stamped returns a value with the timestamps that the item asked for (Part 4 §7.40).
func (r *remoteItem) stamped(dv *ua.DataValue) *ua.DataValue {
	if r.timestamps == ua.TimestampsToReturnBoth {
		return dv
	}
	c := *dv
	if r.timestamps != ua.TimestampsToReturnSource {
		c.SourceTimestamp, c.SourcePicoseconds = time.Time{}, 0
	}
	if r.timestamps != ua.TimestampsToReturnServer {
		c.ServerTimestamp, c.ServerPicoseconds = time.Time{}, 0
	}
	c.UpdateMask()
	return &c
}

// resend queues the last value again, if nothing is queued.
func (r *remoteItem) resend() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if dv := r.item.reference; dv != nil {
		r.item.repeat(r.stamped(dv))
	}
}
