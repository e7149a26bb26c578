package server

import (
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"
)

const (
	// trailSlack is how many values a shadow's item keeps beyond its queue size: the message that
	// trims them is on its way while more come.
	trailSlack = 8
	// maxLag is by how much, beside the sampling interval, one server's source may be behind another's.
	maxLag = 3 * time.Second
	// maxArrears is for how long after that a source may work off old values, as one does whose client
	// has stood still. It bounds the marks where old timestamps are those of a clock that is slow.
	maxArrears = time.Minute
)

// trail is where an item of a shadow is, compared with what the client has. Either this server's
// source is ahead, and values wait in the log, or the other's is, and values are owed. It is under
// sub.queueMu, and ends soon after a transfer.
type trail struct {
	log  valueQueue    // what has come here, and the client has not
	last *ua.DataValue // that has come here

	owed  []debt        // what the client has, and has not come here yet
	at    *ua.DataValue // the client's last value that is not Bad
	unmet bool          // at has not come here

	skew    time.Duration // by which this source's timestamps were later, at the last match
	skewed  bool          // there was one
	marking bool          // values go to the client although some are owed

	events eventQueue
}

// debt is a value, or the fields of an event.
type debt struct {
	value  *ua.DataValue
	fields []*ua.Variant
	until  time.Duration
}

func (it *item) trailed() *trail {
	if it.trail == nil {
		it.trail = &trail{log: valueQueue{discardOldest: true}}
	}
	if t, size := it.trail, it.queue.size+trailSlack; size != t.log.size {
		t.log.resize(size, true)
	}
	return it.trail
}

// alike reports whether two values are the same but for their timestamps and info bits.
func alike(a, b *ua.DataValue) bool {
	if a.Status>>16 != b.Status>>16 {
		return false
	}
	return isBad(a.Status) || sameField(a.Value, b.Value)
}

func sameField(a, b *ua.Variant) bool {
	null := func(v *ua.Variant) bool { return v == nil || v.Type() == ua.TypeIDNull }
	return null(a) && null(b) || sameVariant(a, b)
}

// follow notes that the client has a value. The owner is locked too.
func (it *item) follow(told *ua.DataValue, now time.Duration) {
	t := it.trailed()
	it.told = told
	repeated := t.at != nil && alike(t.at, told)
	sameTime := repeated && t.at.SourceTimestamp.Equal(told.SourceTimestamp)
	if sameTime && !told.SourceTimestamp.IsZero() {
		return
	}
	if isBad(told.Status) { // The other server has lost its source: that is no place in ours.
		if t.log.length > 0 && alike(t.log.ring[t.log.head], told) {
			t.log.pop()
		}
		return
	}
	t.at = told
	if i := t.find(told); i >= 0 {
		for range i {
			t.log.pop()
		}
		t.meet(t.log.pop(), told)
		t.owed, t.unmet = nil, false
	} else if !repeated || !sameTime && it.filter.trigger&changeTimestamp != 0 {
		it.owe(debt{value: told}, now)
		t.unmet = true
	}
}

func (it *item) owe(d debt, now time.Duration) {
	t := it.trail
	if len(t.owed) >= t.log.size {
		t.owed = t.owed[1:]
	}
	d.until = now + maxLag + it.read.interval
	t.owed = append(t.owed, d)
}

// find returns the place of a value in the log, or -1. Of equal ones it is that of the same time;
// else the nearest, if it is known how the two clocks differ; else the first.
func (t *trail) find(told *ua.DataValue) int {
	best, nearest := -1, time.Duration(0)
	for i := range t.log.length {
		dv := t.log.ring[t.log.at(i)]
		if !alike(dv, told) {
			continue
		}
		apart := dv.SourceTimestamp.Sub(told.SourceTimestamp)
		off := (apart - t.skew).Abs()
		if apart == 0 || off == 0 {
			return i
		}
		if best < 0 || t.skewed && off < nearest {
			best, nearest = i, off
		}
	}
	return best
}

func (t *trail) meet(here, told *ua.DataValue) {
	if !here.SourceTimestamp.IsZero() && !told.SourceTimestamp.IsZero() {
		t.skew, t.skewed = here.SourceTimestamp.Sub(told.SourceTimestamp), true
	}
}

// forgive forgets what has been owed for too long: this source has passed over it.
func (t *trail) forgive(now time.Duration) {
	for len(t.owed) > 0 && t.owed[0].until < now {
		t.owed = t.owed[1:]
	}
}

// pays reports whether a value that has come is one that the client has.
func (t *trail) pays(dv *ua.DataValue) bool {
	if !t.unmet {
		return false
	}
	if i := slices.IndexFunc(t.owed, func(d debt) bool { return alike(d.value, dv) }); i >= 0 {
		t.meet(dv, t.owed[i].value)
		t.owed = t.owed[i+1:]
	} else if len(t.owed) > 0 || !alike(t.at, dv) {
		return false
	}
	for t.log.length > 0 { // What came before it is older.
		t.log.pop()
	}
	t.unmet = len(t.owed) > 0
	return true
}

// trails takes a value that has come, while the item is a shadow's or is catching up.
func (it *item) trails(dv *ua.DataValue) {
	t := it.trailed()
	if t.marking {
		it.enqueue(overflown(dv))
		return
	}
	t.last = dv
	t.forgive(it.sub.engine.schedule.now())
	if !t.pays(dv) {
		t.log.push(dv)
	}
	if !it.sub.shadowed {
		it.catchUp(false)
	}
}

// order says whether a value is later (1) than the client's last or not (-1), by their timestamps.
// It is 0 where they have none. A loss of the source is always news.
func (t *trail) order(dv *ua.DataValue) int {
	switch {
	case isBad(dv.Status):
		return 1
	case dv.SourceTimestamp.IsZero() || t.at.SourceTimestamp.IsZero():
		return 0
	case dv.SourceTimestamp.Sub(t.at.SourceTimestamp) > t.skew:
		return 1
	}
	return -1
}

// catchUp queues what the client lacks and ends the trail, unless the client's last value is still
// to come, and the time for that is not over. Without that value, what is queued is marked.
func (it *item) catchUp(over bool) {
	t := it.trail
	waits := !over && len(t.owed) > 0
	if it.hears {
		it.catchUpEvents(waits)
		return
	}
	if t.marking || waits && (t.log.length == 0 || t.order(t.last) <= 0) {
		if over {
			it.trail = nil
		}
		return
	}
	queued := false
	for t.log.length > 0 {
		if dv := t.log.pop(); !t.unmet {
			it.enqueue(dv)
			queued = true
		} else if t.order(dv) >= 0 {
			it.enqueue(overflown(dv))
			queued = true
		}
	}
	if !queued && t.last != nil && it.told != nil && !alike(t.last, it.told) {
		it.enqueue(overflown(t.last)) // Whatever was matched, the client ends with the present value.
	}
	if t.unmet {
		it.marks = max(it.marks, 1)
		it.mayLag(t.at.SourceTimestamp.Add(t.skew))
	}
	if t.marking = waits; !waits {
		it.trail = nil
	}
}

// lag says that the client may have an item's values up to a source timestamp.
type lag struct {
	upTo  time.Time
	until time.Duration
}

func (it *item) mayLag(upTo time.Time) {
	it.lag = &lag{upTo, it.sub.engine.schedule.now() + maxArrears}
}

// lags reports whether the value that is being sent is so old. The first that is not ends the lag.
func (it *item) lags() bool {
	at := it.told.SourceTimestamp
	if at.IsZero() || at.After(it.lag.upTo) || it.sub.engine.schedule.now() > it.lag.until {
		it.lag = nil
	}
	return it.lag != nil
}

// sameEvent compares the fields of two events, but for those that two sources give differently.
func (it *item) sameEvent(h *happening, fields []*ua.Variant) bool {
	if len(h.selected) != len(fields) || len(fields) != len(it.events.selects) {
		return false
	}
	for i, s := range it.events.selects {
		if name := s.field.Name; name != "EventId" && name != "Time" && name != "ReceiveTime" && !sameField(h.selected[i], fields[i]) {
			return false
		}
	}
	return true
}

// followEvent notes that the client has an event. Those of several sources come in no one order.
func (it *item) followEvent(fields []*ua.Variant, now time.Duration) {
	t := it.trailed()
	if i := slices.IndexFunc(t.events.list, func(h *happening) bool { return it.sameEvent(h, fields) }); i >= 0 {
		t.events.list, t.events.lost = slices.Delete(t.events.list, i, i+1), false
	} else {
		it.owe(debt{fields: fields}, now)
	}
}

// trailsEvent is trails for an event, and reports whether it has taken it. What happens in this
// server is nothing to the client of another.
func (it *item) trailsEvent(h *happening) bool {
	if h.selected == nil {
		return it.sub.shadowed
	}
	t := it.trailed()
	t.forgive(it.sub.engine.schedule.now())
	if i := slices.IndexFunc(t.owed, func(d debt) bool { return it.sameEvent(h, d.fields) }); i >= 0 {
		t.owed = slices.Delete(t.owed, i, i+1)
		return true
	}
	if it.sub.shadowed {
		t.events.push(h, t.log.size, true)
	}
	return it.sub.shadowed
}

func (it *item) catchUpEvents(waits bool) {
	t := it.trail
	it.happenings.lost = it.happenings.lost || t.events.lost
	for _, h := range t.events.list {
		it.enqueueEvent(h)
	}
	if t.events = (eventQueue{}); !waits {
		it.trail = nil
	}
}
