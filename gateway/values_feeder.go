package gateway

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
)

// feeder makes the items of one source, in rounds: what is wanted meanwhile goes into one request. A
// slow source holds up its own feeder alone.
type feeder struct {
	values *values
	link   *link
	ctx    context.Context
	cancel context.CancelFunc
	wake   chan struct{}
	began  time.Time
	heard  atomic.Int64 // when the last value came, as the time since began

	// Under values.mu.
	queue      []*tag
	round      chan struct{} // closed when those are done
	connection uint64        // the last one that was seen
}

// startFeeder is called with v.mu held.
func (v *values) startFeeder(l *link) *feeder {
	f := &feeder{values: v, link: l, wake: make(chan struct{}, 1), began: time.Now(), round: make(chan struct{})}
	f.ctx, f.cancel = context.WithCancel(v.ctx)
	v.running.Go(f.run)
	return f
}

func (f *feeder) run() {
	for f.ctx.Err() == nil {
		select {
		case <-f.wake:
			f.work()
		case <-f.ctx.Done():
		}
	}
	f.values.mu.Lock()
	defer f.values.mu.Unlock()
	close(f.round)
}

// work is one round.
func (f *feeder) work() {
	v, connection := f.values, f.link.Status().Connections
	var streams []*stream
	var unscaled []*tag
	v.mu.Lock()
	tags, round := f.queue, f.round
	f.queue, f.round = nil, make(chan struct{})
	for _, t := range tags {
		if t.feeder != f {
			continue
		}
		t.queued = false
		s, deadband := t.plan(connection)
		if s != nil {
			streams = append(streams, s)
		}
		if deadband {
			unscaled = append(unscaled, t)
		}
	}
	v.mu.Unlock()

	f.findScales(unscaled, connection)
	items := make([]source.Item, len(streams))
	for i, s := range streams {
		items[i] = s.describe()
	}
	for i, item := range f.link.Monitor(f.ctx, items) {
		f.settle(streams[i], item)
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	for _, t := range tags {
		if t.round == round {
			t.round = nil
		}
	}
	close(round)
}

// plan returns the stream that has to be made for the tag's fastest tap, if any, and whether its
// scale has to be found.
func (t *tag) plan(connection uint64) (s *stream, unscaled bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fastest := time.Duration(math.MaxInt64)
	for _, p := range t.taps {
		fastest = min(fastest, p.interval)
		unscaled = unscaled || p.deadband != ua.DeadbandTypeNone && t.scale.connection != connection
	}
	serves := func(s *stream) bool { return s != nil && s.asked <= fastest && fastest <= s.interval }
	if serves(t.newest()) {
		return nil, unscaled
	}
	if t.drop(&t.next); serves(t.current) {
		return nil, unscaled
	}
	s = &stream{tag: t, asked: fastest, interval: fastest}
	if t.current == nil {
		t.current = s
	} else {
		t.next = s
	}
	return s, unscaled
}

func (s *stream) describe() source.Item {
	t := s.tag
	item := source.Item{Read: &ua.ReadValueID{NodeID: t.key.node.NodeID(), AttributeID: t.key.attribute}, Interval: s.asked}
	if t.details != nil {
		item.Read.DataEncoding, item.Filter = &t.details.encoding, t.details.events
	}
	if item.Filter != nil {
		item.Event = s.event
	} else {
		item.Value = s.value
	}
	return item
}

// settle takes the source's answer for a stream. Where it refuses a second item, the first stays.
func (f *feeder) settle(s *stream, item *source.Monitored) {
	t, status := s.tag, item.Status()
	t.mu.Lock()
	defer t.mu.Unlock()
	s.item, s.interval = item, max(s.asked, item.Interval())
	switch {
	case s == t.current:
	case s != t.next:
		f.link.Unmonitor(item)
	case isBad(status) && !slices.Contains(unanswered, status) && !isBad(t.current.item.Status()):
		t.drop(&t.next)
	case t.caughtUp():
		t.handOver()
	}
}

// followConnection has the scales found anew when the source has come back. values.mu is held.
func (f *feeder) followConnection() {
	now := f.link.Status().Connections
	if now == f.connection {
		return
	}
	f.connection = now
	for _, t := range f.values.tags {
		if t.feeder == f && slices.ContainsFunc(t.taps, func(p *tap) bool { return p.deadband != ua.DeadbandTypeNone }) {
			t.review()
		}
	}
}

// timeout is the longest that the source is silent without being lost.
func (f *feeder) timeout() time.Duration {
	return cmp.Or(f.link.settings.GetTimeout().AsDuration(), source.DefaultTimeout)
}
