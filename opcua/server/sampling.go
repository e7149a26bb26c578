package server

import (
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// The sampling interval (Part 4 §5.13.1.2): an item's values come no closer together than it.

// pace is how an item keeps its interval on a watch that reads more often.
type pace struct {
	interval  time.Duration
	notBefore time.Duration // of the schedule: the item takes no value earlier
	behind    bool          // it has let a change pass
}

// reviseSampling returns the key with the interval that an item gets, which is no shorter than what
// was asked for, up to MaxSamplingInterval. A negative request means the publishing interval
// (Part 4 §7.21). 0 is granted for a value that is pushed (Part 3 §5.6.2: a MinimumSamplingInterval
// of 0), and for an attribute that is not a value. Events are not sampled.
func (e *engine) reviseSampling(ms float64, publishing time.Duration, key watchKey) watchKey {
	if ms < 0 {
		ms = milliseconds(publishing)
	}
	n, ok := e.space.Node(key.node)
	key.pushed = !ok || key.attribute != ua.AttributeIDValue || n.MinimumSamplingInterval == 0
	switch {
	case key.attribute == ua.AttributeIDEventNotifier:
		key.interval = 0
	case key.pushed:
		key.interval = reviseInterval(ms, 0, e.limits.MaxSamplingInterval)
	default:
		least := reviseInterval(n.MinimumSamplingInterval, e.limits.MinSamplingInterval, e.limits.MaxSamplingInterval)
		key.interval = reviseInterval(ms, least, e.limits.MaxSamplingInterval)
		key.interval = e.hub.afford(key)
	}
	return key
}

// handOut gives the last sample, which differs from the one before by c, to the items whose time
// has come; unless it is due, only to those that have had none. A pushed value is read again when
// the first of the others may have it. w.mu is held.
func (w *watch) handOut(c change, due bool) {
	schedule, dv := w.hub.engine.schedule, w.last
	now := schedule.now()
	var again time.Duration
	for _, it := range w.items {
		if !it.fresh && (!due || now < it.notBefore) {
			if it.behind = it.behind || c != 0; it.behind && (again == 0 || it.notBefore < again) {
				again = it.notBefore
			}
			continue
		}
		since := c
		if it.behind {
			since, it.behind = compare(it.reference, dv), false
		}
		if it.fresh || it.filter.passes(since, it.reference, dv) {
			it.fresh, it.reference = false, dv
			it.push(dv)
			if w.key.pushed { // Of the others, the watch keeps the time.
				it.notBefore = now + it.interval
			}
		}
	}
	w.fresh, w.behind = 0, again > 0
	if w.behind && w.key.pushed {
		schedule.set(&w.timer, again) // It has items, so it has not ended.
	}
}

// correct puts the last sample in place of the newest value that an item has queued, if the item's
// interval has kept a change from it: a momentary value that has run out is not to be sent as the
// present one.
func (w *watch) correct(it *item) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !it.behind || !it.filter.passes(compare(it.reference, w.last), it.reference, w.last) {
		return
	}
	it.sub.queueMu.Lock()
	defer it.sub.queueMu.Unlock()
	if q := &it.queue; q.length > 0 {
		newest := &q.ring[q.at(q.length-1)]
		lost := (*newest).Status&infoOverflow != 0
		if *newest = w.last; lost {
			*newest = overflown(w.last)
		}
		it.reference, it.behind, it.notBefore = w.last, false, w.hub.engine.schedule.now()+it.interval
	}
}

// Announce gives every item that monitors the value of a node its present value, whatever the
// item's interval. It is for the last news of a server, for which the next sample may be too late.
func (s *Server) Announce(node space.Key) {
	for w := range s.services.engine.hub.watchesOf(node) {
		w.refresh() // A sample that is under way may be from before the news.
		w.mu.Lock()
		for _, it := range w.items {
			it.fresh = true
		}
		w.fresh = len(w.items)
		w.mu.Unlock()
		w.refresh()
	}
}

// watchesOf returns the watches of a node's value.
func (h *hub) watchesOf(node space.Key) joined {
	h.mu.Lock()
	defer h.mu.Unlock()
	watches := joined{}
	for key, w := range h.watches {
		if key.node == node && key.attribute == ua.AttributeIDValue {
			watches[w] = struct{}{}
		}
	}
	return watches
}
