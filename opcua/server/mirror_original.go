package server

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"
)

// mirrored is what a subscription has that is at several servers, as the original or as a shadow.
// It is under the lock of the owner.
type mirrored struct {
	lineage
	quiet []uint32 // the sequence numbers, of sent and the next, that a keep-alive has had before

	shadow  *shadow  // nil in the original
	arrival *arrival // from a transfer until the first message
	settle  time.Duration

	known   map[*mirrorLink]time.Duration // when each peer was sent the whole
	changed bool                          // since the peers were told
	dirty   map[*item]struct{}
	held    *heldMessage
	timer   timer // of changed and held
}

// mirror makes a subscription one of a lineage.
func (s *subscription) mirror(name lineage) {
	s.copy = &mirrored{lineage: name, known: make(map[*mirrorLink]time.Duration)}
	s.copy.timer = timer{order: orderPublish, fire: func(time.Duration) {
		s.ifOriginal(func() {
			s.flush()
			s.reconsider()
		})
	}}
}

func (s *subscription) isShadow() bool   { return s.copy != nil && s.copy.shadow != nil }
func (s *subscription) isOriginal() bool { return s.copy != nil && s.copy.shadow == nil }

// ifOriginal does something with the owner locked, if the subscription is mirrored from here.
func (s *subscription) ifOriginal(do func()) {
	p := s.lock()
	defer p.mu.Unlock()
	if !s.ended && s.isOriginal() {
		do()
	}
}

// touch notes that an item was made, changed or deleted; with nil, that the parameters or the owner
// have changed. The first item of another server has the subscription mirrored, if it could ever be
// transferred. The owner is locked.
func (s *subscription) touch(it *item) {
	if s.copy == nil && s.engine.mirror != nil && s.deservesShadow(it) {
		s.mirror(lineage{ID: s.id, Key: rand.Uint64()})
	}
	if !s.isOriginal() {
		return
	}
	c := s.copy
	if it != nil && len(c.known) > 0 {
		if c.dirty == nil {
			c.dirty = make(map[*item]struct{})
		}
		c.dirty[it] = struct{}{}
	}
	if !c.changed {
		c.changed = true
		s.engine.schedule.set(&c.timer, s.engine.schedule.now())
	}
}

func (s *subscription) deservesShadow(it *item) bool {
	if owner := s.owner.Load().session; !sameUser(owner, owner) {
		return false
	}
	fed := func(it *item) bool { return it.remote != nil && s.engine.feed.Feeds(it.read.node) }
	if it != nil {
		return fed(it)
	}
	for _, it := range s.items {
		if fed(it) {
			return true
		}
	}
	return false
}

// flush tells the peers what has changed, and all to those that are new.
func (s *subscription) flush() {
	m, c := s.engine.mirror, s.copy
	links := m.allLinks()
	maps.DeleteFunc(c.known, func(l *mirrorLink, _ time.Duration) bool { return !slices.Contains(links, l) })
	if c.changed && len(c.known) > 0 {
		r := &record{Kind: recordChange, Terms: s.terms()}
		s.queueMu.Lock()
		for it := range c.dirty {
			if s.items[it.id] == it {
				r.Items = append(r.Items, it.describe())
			} else {
				r.Numbers = append(r.Numbers, it.id)
			}
		}
		s.queueMu.Unlock()
		s.tellPeers(r, nil)
	}
	c.changed, c.dirty = false, nil
	var fresh []*mirrorLink
	for _, l := range links {
		if _, ok := c.known[l]; !ok {
			fresh, c.known[l] = append(fresh, l), s.engine.schedule.now()
		}
	}
	if len(fresh) > 0 {
		m.post(s.whole(), nil, fresh...)
	}
}

// tellPeers posts a record to the peers that have been sent the whole.
func (s *subscription) tellPeers(r *record, waiter *subscription) []receipt {
	if len(s.copy.known) == 0 {
		return nil
	}
	r.Sub = s.copy.lineage
	return s.engine.mirror.post(r, waiter, slices.Collect(maps.Keys(s.copy.known))...)
}

func (s *subscription) whole() *record {
	c := s.copy
	r := &record{Kind: recordWhole, Sub: c.lineage, Terms: s.terms(), Sequence: s.sequence, Items: make([]itemRecord, 0, len(s.items))}
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	for _, it := range s.items {
		d := it.describe()
		if it.told != nil {
			d.Told = []*ua.DataValue{it.told}
		}
		r.Items = append(r.Items, d)
	}
	messages := s.sent
	if c.held != nil {
		messages, r.Sequence = append(slices.Clip(messages), c.held.message), following(s.sequence)
	}
	for _, msg := range messages {
		r.Messages = append(r.Messages, messageRecord{Message: msg, AfterKeepAlive: slices.Contains(c.quiet, msg.SequenceNumber), Audit: s.toldAudit})
	}
	return r
}

func (s *subscription) terms() []termsRecord {
	owner := s.owner.Load().session
	b := owner.bound.Load()
	return []termsRecord{{
		Interval: milliseconds(s.interval), Lifetime: s.lifetime, KeepAlive: s.keepAlive, Limit: uint32(s.limit),
		Priority: s.priority, Enabled: s.enabled, Patience: int64(s.patience()),
		User: b.identity.Name, Role: uint8(b.identity.Role), Named: b.named, Application: owner.application, Mode: owner.mode,
	}}
}

func (s *subscription) patience() time.Duration {
	return s.engine.mirror.patience(s.owner.Load().session.channel().LocalAddr())
}

// describe returns what makes the same item elsewhere. The owner and sub.queueMu are locked.
func (it *item) describe() itemRecord {
	block := &struct {
		request  ua.MonitoredItemCreateRequest
		read     ua.ReadValueID
		encoding ua.QualifiedName
		params   ua.MonitoringParameters
	}{encoding: it.read.encoding}
	block.read = ua.ReadValueID{NodeID: it.read.node.NodeID(), AttributeID: it.read.attribute, IndexRange: it.read.indexRange, DataEncoding: &block.encoding}
	block.params = ua.MonitoringParameters{
		ClientHandle: it.handle, SamplingInterval: milliseconds(it.read.interval), Filter: it.asked,
		QueueSize: uint32(it.queue.size), DiscardOldest: it.queue.discardOldest,
	}
	block.request = ua.MonitoredItemCreateRequest{ItemToMonitor: &block.read, MonitoringMode: it.mode, RequestedParameters: &block.params}
	d := itemRecord{ID: it.id, Timestamps: it.read.timestamps, Request: &block.request}
	for to := range it.links {
		d.Triggers = append(d.Triggers, to.id)
	}
	return d
}

// keepFilter keeps an item's filter as the client gave it, for describe.
func (it *item) keepFilter(x *ua.ExtensionObject) {
	if it.asked = nil; it.sub.engine.mirror != nil && !isNoFilter(x) {
		it.asked = x
	}
}

// missedBy has the whole sent again to a peer that has no shadow, though not all the time.
func (s *subscription) missedBy(l *mirrorLink) {
	if at, ok := s.copy.known[l]; ok && s.engine.schedule.now()-at >= resendAfter {
		delete(s.copy.known, l)
		s.touch(nil)
	}
}

// surrender ends the original of a subscription that was transferred to another server later than
// to this one (Part 4 §5.14.7.1), and reports whether it was.
func (s *subscription) surrender(to lineage) bool {
	if to.Epoch <= s.copy.Epoch {
		return false
	}
	p := s.owner.Load()
	clear(s.copy.known) // The shadows are the other's now.
	p.queueStatusChange(s, ua.StatusGoodSubscriptionTransferred)
	s.holdTaps()
	p.end(s)
	p.serveEnded()
	return true
}

// holdTaps keeps the items at the sources until the subscription is back as a shadow. To make them
// anew would leave a gap in their values, just when the client is about to return.
func (s *subscription) holdTaps() {
	e := s.engine
	var taps []Tap
	for _, it := range s.items {
		if it.remote != nil && it.mode != ua.MonitoringModeDisabled {
			taps = append(taps, e.feed.Tap(it.want(it.read, it.filter, it.remote.events), noSink{}))
		}
	}
	e.schedule.set(&timer{order: orderSample, fire: func(time.Duration) {
		for _, tap := range taps {
			tap.Close()
		}
	}}, e.schedule.now()+holdTapsFor)
}

type noSink struct{}

func (noSink) Value(Sample)        {}
func (noSink) Event([]*ua.Variant) {}

// unmirror tells the peers of the end. Where the server sends its clients away the shadows stay.
func (s *subscription) unmirror() {
	s.engine.schedule.stop(&s.copy.timer)
	kind := recordEnd
	if s.engine.mirror.leaving() && !s.owner.Load().session.dismissed.Load() {
		kind = recordOrphan
	}
	s.tellPeers(&record{Kind: kind}, nil)
}
