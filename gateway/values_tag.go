package gateway

import (
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
	"quorate/opcua/server"
)

const (
	// handOverWait is how long the values of a tag's new item wait for the old one to catch up, and
	// maxBacklog how many do.
	handOverWait = 500 * time.Millisecond
	maxBacklog   = 64

	// semanticsChanged is the bit of a status by which a source says that the EURange may be another
	// (Part 4 §7.39.1).
	semanticsChanged ua.StatusCode = 1 << 14
)

// tag is an attribute of a source's node, or its events under one filter, that clients monitor.
type tag struct {
	values  *values
	key     tagKey
	details *details // may be nil

	// Under values.mu.
	round  chan struct{} // closed when the feeder has done what is wanted; nil if it has
	queued bool          // is in feeder.queue

	mu      sync.Mutex
	feeder  *feeder // nil without a source; written under values.mu too
	taps    []*tap  // likewise
	current *stream
	next    *stream       // takes the place of current, at another interval
	last    *ua.DataValue // that the source has sent
	missing ua.StatusCode // why that is not the present one; Good while it is
	lowered ua.StatusCode // by a device
	shown   *ua.DataValue // what comes of these three; nil before the first
	scale   scale
}

// stream is a tag's item at the source. Its fields are under tag.mu.
type stream struct {
	tag      *tag
	item     *source.Monitored // nil until the source has answered
	asked    time.Duration
	interval time.Duration // as revised, and no shorter than asked
	backlog  []*ua.DataValue
	behind   *time.Time // until when it may repeat what the stream before it has delivered
}

// newest returns the stream that is to stay, or nil. t.mu is held.
func (t *tag) newest() *stream {
	if t.next != nil {
		return t.next
	}
	return t.current
}

// require has the feeder look at the tag, unless it serves a new tap as it is. Both locks are held.
func (t *tag) require(p *tap) {
	if s := t.newest(); s == nil || p.interval < s.asked || p.deadband != ua.DeadbandTypeNone && t.scale.connection == 0 {
		t.review()
	}
}

// review has the feeder look at the tag. values.mu is held.
func (t *tag) review() {
	if f := t.feeder; f != nil && !t.queued {
		t.queued, t.round, f.queue = true, f.round, append(f.queue, t)
		nudge(f.wake)
	}
}

// moveTo gives the tag another source, or none. values.mu is held.
func (t *tag) moveTo(f *feeder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.drop(&t.current)
	t.drop(&t.next)
	t.feeder, t.queued, t.round, t.scale.connection = f, false, nil, 0
	t.review()
	switch {
	case f == nil && t.values.ctx.Err() == nil:
		t.last = nil
		t.miss(ua.StatusBadNodeIDUnknown)
	case f == nil || t.shown != nil:
		t.missing = ua.StatusOK // What is shown meanwhile depends on the source's settings.
		t.miss(ua.StatusBadNoCommunication)
	}
}

// end is called when the last tap has gone. Both locks are held.
func (t *tag) end() {
	t.drop(&t.current)
	t.drop(&t.next)
	if t.feeder = nil; t.shown != nil {
		t.record(nil)
	}
}

// drop ends a stream, if there is one. t.mu is held.
func (t *tag) drop(s **stream) {
	if *s != nil && (*s).item != nil {
		t.feeder.link.Unmonitor((*s).item)
	}
	*s = nil
}

// value takes a value from the source.
func (s *stream) value(dv *ua.DataValue) {
	t, now := s.tag, time.Now()
	if dv.ServerTimestamp.IsZero() {
		dv.ServerTimestamp, dv.EncodingMask = now, dv.EncodingMask|ua.DataValueServerTimestamp
	}
	t.mu.Lock()
	switch s {
	case t.current:
		t.feeder.heard.Store(int64(now.Sub(t.feeder.began)))
		t.take(dv)
	case t.next:
		if s.backlog = append(s.backlog, dv); len(s.backlog) == 1 {
			time.AfterFunc(handOverWait, s.overdue)
		}
	}
	if t.next != nil && t.caughtUp() {
		t.handOver()
	}
	t.mu.Unlock()
	if dv.Status&semanticsChanged != 0 {
		t.rescale()
	}
}

// take shows a value of the current stream. t.mu is held.
func (t *tag) take(dv *ua.DataValue) {
	s := t.current
	if s.behind != nil {
		if t.missing == ua.StatusOK && time.Now().Before(*s.behind) && repeats(dv, t.last) {
			return
		}
		s.behind = nil
	}
	// A source may say the same of its own equipment. That passes as it is.
	if dv.Status == ua.StatusBadNoCommunication && (s.item == nil || s.item.Status() != ua.StatusOK) {
		t.miss(dv.Status)
		return
	}
	t.last, t.missing = dv, ua.StatusOK
	t.show()
}

// repeats reports whether a value is last again, or one from before it.
func repeats(dv, last *ua.DataValue) bool {
	if last == nil || dv.SourceTimestamp.IsZero() {
		return false
	}
	return dv.SourceTimestamp.Before(last.SourceTimestamp) || dv.SourceTimestamp.Equal(last.SourceTimestamp) && alike(dv, last)
}

func alike(a, b *ua.DataValue) bool {
	return a.Status == b.Status && reflect.DeepEqual(a.Value, b.Value)
}

// caughtUp reports whether the current stream has delivered what was before the first value of the
// next. They may be in different subscriptions, and so the old one's values may come later.
func (t *tag) caughtUp() bool {
	s := t.next
	if s.item == nil || len(s.backlog) == 0 {
		return false
	}
	first := s.backlog[0]
	return t.last == nil || t.missing != ua.StatusOK || len(s.backlog) >= maxBacklog ||
		!first.SourceTimestamp.After(t.last.SourceTimestamp) || alike(first, t.last)
}

func (s *stream) overdue() {
	t := s.tag
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.next == s && s.item != nil {
		t.handOver()
	} else if t.next == s {
		time.AfterFunc(handOverWait, s.overdue)
	}
}

// handOver makes the next stream the current one. t.mu is held.
func (t *tag) handOver() {
	s, until := t.next, time.Now().Add(handOverWait)
	t.drop(&t.current)
	t.current, t.next, s.behind = s, nil, &until
	for _, dv := range s.backlog {
		t.take(dv)
	}
	s.backlog = nil
}

// miss notes why the source gives no value. t.mu is held.
func (t *tag) miss(why ua.StatusCode) {
	if t.missing != why && t.key.attribute != ua.AttributeIDEventNotifier {
		t.missing = why
		t.show()
	}
}

// lower takes the status that a device's trust allows.
func (t *tag) lower(to ua.StatusCode) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lowered == to {
		return
	}
	if t.lowered = to; t.shown != nil {
		t.showAt(time.Now())
	}
}

func (t *tag) show() { t.showAt(time.Time{}) }

// showAt hands the present value to all taps. A time that is not zero is when its quality has
// changed without word from the source. t.mu is held.
func (t *tag) showAt(changed time.Time) {
	dv := t.last
	if t.missing != ua.StatusOK {
		dv = whileMissing(t.feeder, t.missing, t.last)
	}
	if dv = lowered(dv, t.lowered); !changed.IsZero() {
		c := *dv
		c.ServerTimestamp, c.ServerPicoseconds, dv = changed, 0, &c
		c.EncodingMask &^= ua.DataValueServerPicoseconds
	}
	t.shown = dv
	t.record(dv)
	sample := t.sample()
	for _, p := range t.taps {
		if p.sink != nil {
			p.sink.Value(sample)
		}
	}
}

func (t *tag) sample() server.Sample {
	sample := server.Sample{Value: t.shown, Span: t.scale.span}
	if t.current != nil {
		sample.Interval = t.current.interval
	}
	return sample
}

func (t *tag) record(dv *ua.DataValue) {
	if record := t.values.g.recordValue; record != nil && t.key.attribute == ua.AttributeIDValue && t.details == nil {
		record(t.key.node, dv)
	}
}

// unanswered are the statuses of an item of which the source has said nothing. Items are made all
// the same, and their values say so.
var unanswered = []ua.StatusCode{ua.StatusBadNoCommunication, ua.StatusBadWaitingForInitialData}

// offer says what the source makes of the tag, with a dead-band of that type.
func (t *tag) offer(deadband ua.DeadbandType) server.Offer {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.newest()
	if s != nil && s.item == nil {
		s = t.current
	}
	switch {
	case t.feeder == nil:
		return server.Offer{Status: ua.StatusBadNodeIDUnknown}
	case s == nil || s.item == nil:
		return server.Offer{}
	}
	offer := server.Offer{Status: s.item.Status(), Interval: s.interval, Events: s.item.FilterResult()}
	if slices.Contains(unanswered, offer.Status) || !isBad(offer.Status) {
		offer.Status = t.scale.allows(deadband)
	}
	return offer
}
