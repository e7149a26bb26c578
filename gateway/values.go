package gateway

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/clock"
	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/opcua/wire"
)

// values is the server.Feed of a gateway. It has a tag for each thing that clients monitor, however
// many they are, and a feeder for each source, which keeps the source's items as the tags want them.
//
// Locks are taken in this order: values.mu, tag.mu, then those of the sinks and of package source.
type values struct {
	g       *Gateway
	ctx     context.Context // ends with the gateway
	cancel  context.CancelFunc
	running sync.WaitGroup
	wake    chan struct{} // the sources have changed

	trusting sync.Mutex // held while trust is made anew; a leaf
	trust    atomic.Pointer[trust]

	mu      sync.RWMutex // held for moments, but when sources or devices change
	tags    map[tagKey]*tag
	feeders map[*link]*feeder
	servers map[*serverTap]struct{}
}

// tagKey is what monitored items must have in common to share an item at the source.
type tagKey struct {
	node      space.Key
	attribute ua.AttributeID
	detail    string // the data encoding or the event filter, as on the wire
	source    string // whose Server object it is; other nodes are routed by their namespace
}

func newValues(g *Gateway) *values {
	v := &values{
		g: g, wake: make(chan struct{}, 1),
		tags: map[tagKey]*tag{}, feeders: map[*link]*feeder{}, servers: map[*serverTap]struct{}{},
	}
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.trust.Store(&trust{})
	g.Subscribe(func() { nudge(v.wake) })
	v.running.Go(v.follow)
	return v
}

// close comes before the sources are closed, so that clients hear of a loss and not of a removal.
func (v *values) close() {
	v.mu.Lock()
	v.cancel()
	v.mu.Unlock()
	v.running.Wait()
}

// Feed returns what gives monitored items the values and events of the sources.
func (g *Gateway) Feed() server.Feed { return g.values }

func (v *values) Feeds(node space.Key) bool {
	return node.Namespace() >= FirstIndex || node == serverObject && len(v.g.links()) > 0
}

func (v *values) Holder(namespace uint16) string {
	if l := v.g.route(namespace); l != nil {
		return l.settings.GetId()
	}
	return ""
}

func (v *values) Tap(want server.Want, sink server.Sink) server.Tap {
	v.mu.Lock()
	defer v.mu.Unlock()
	if want.Node == serverObject {
		return v.tapServers(want, sink)
	}
	return v.tap(want, "", sink)
}

// Ask holds what is wanted with taps that have no sink, and waits for the feeders of those tags that
// are not as wanted yet.
func (v *values) Ask(ctx context.Context, wants []server.Want) ([]server.Offer, func()) {
	taps, rounds := make([]server.Tap, len(wants)), map[<-chan struct{}]bool{}
	v.mu.Lock()
	for i, want := range wants {
		if want.Node != serverObject {
			p := v.tap(want, "", nil)
			if taps[i] = p; p.tag.round != nil {
				rounds[p.tag.round] = true
			}
			continue
		}
		all := v.tapServers(want, nil)
		taps[i] = all
		for _, p := range all.parts {
			if p.tag.round != nil && !rounds[p.tag.round] {
				rounds[p.tag.round] = false
			}
		}
	}
	v.mu.Unlock()
	brief, cancel := context.WithTimeout(ctx, serverEventsWait)
	defer cancel()
	for round, needed := range rounds {
		limit := brief
		if needed {
			limit = ctx
		}
		select {
		case <-round:
		case <-limit.Done():
		}
	}
	offers := make([]server.Offer, len(wants))
	for i, p := range taps {
		if p, ok := p.(*tap); ok {
			offers[i] = p.tag.offer(wants[i].Deadband)
		}
	}
	return offers, func() {
		for _, p := range taps {
			p.Close()
		}
	}
}

// tap is the place of one monitored item at a tag.
type tap struct {
	tag  *tag
	sink server.Sink // nil only holds the tag

	// Written under values.mu and tag.mu.
	interval time.Duration
	deadband ua.DeadbandType
	slot     int32 // in tag.taps
}

// tap adds a tap to the tag of a want, which begins with it if it is the first. v.mu is held.
func (v *values) tap(want server.Want, sourceID string, sink server.Sink) *tap {
	key := tagKey{node: want.Node, attribute: want.Attribute, source: sourceID}
	var rare *details
	if want.Events != nil || want.Encoding.Name != "" {
		rare = &details{events: want.Events, encoding: want.Encoding}
		key.detail = rare.text()
	}
	t := v.tags[key]
	if t == nil {
		t = &tag{values: v, key: key, details: rare, lowered: v.trusted().of(key.node, key.attribute)}
		v.tags[key] = t
		t.moveTo(v.feederOf(key))
	}
	p := &tap{tag: t, sink: sink, interval: want.Interval, deadband: want.Deadband}
	t.mu.Lock()
	defer t.mu.Unlock()
	p.slot, t.taps = int32(len(t.taps)), append(t.taps, p)
	if sink != nil && t.shown != nil {
		sink.Value(t.sample())
	}
	if sink == nil && want.Deadband != ua.DeadbandTypeNone {
		t.scale.connection = 0 // Who asks gets the source's answer of now.
	}
	t.require(p)
	return p
}

// details are what few tags have.
type details struct {
	events   *ua.EventFilter
	encoding ua.QualifiedName
}

func (d *details) text() string {
	var value any = &d.encoding
	if d.events != nil {
		value = d.events
	}
	b, _ := wire.Append(nil, value) // What can't be encoded fails at the source, for all alike.
	return string(b)
}

func (p *tap) Change(want server.Want) {
	t := p.tag
	t.values.mu.Lock()
	defer t.values.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	p.interval, p.deadband = want.Interval, want.Deadband
	t.review()
}

func (p *tap) Close() {
	v := p.tag.values
	v.mu.Lock()
	defer v.mu.Unlock()
	p.close()
}

// close takes the tap from its tag, which ends with the last. values.mu is held.
func (p *tap) close() {
	t := p.tag
	t.mu.Lock()
	defer t.mu.Unlock()
	last := len(t.taps) - 1
	t.taps[p.slot] = t.taps[last]
	t.taps[p.slot].slot = p.slot
	if t.taps = slices.Delete(t.taps, last, last+1); last == 0 {
		delete(t.values.tags, t.key)
		t.end()
	} else if t.taps[0].interval > p.interval {
		t.review() // It may have been the fastest.
	}
}

// feederOf returns the feeder of a tag's source, nil if it has none. v.mu is held.
func (v *values) feederOf(key tagKey) *feeder {
	l := v.g.route(key.node.Namespace())
	if key.source != "" {
		l = v.g.current.Load().link(key.source)
	}
	if l == nil || v.ctx.Err() != nil {
		return nil
	}
	if v.feeders[l] == nil {
		v.feeders[l] = v.startFeeder(l)
	}
	return v.feeders[l]
}

// follow keeps the tags in step with the sources and the devices until the gateway ends.
func (v *values) follow() {
	var routed *layout
	var applied *trust
	var changed <-chan struct{} // of the devices; nil while no source has any
	for {
		select {
		case <-v.wake:
		case <-changed:
		case <-v.ctx.Done():
			return
		}
		if v.g.cfg.Changed != nil {
			changed = v.g.cfg.Changed() // Before looking, so that no change falls between.
		}
		now, trusted := v.g.current.Load(), v.reviewTrust()
		if len(trusted.ranks) == 0 {
			changed = nil
		}
		v.mu.Lock()
		if now != routed && v.ctx.Err() == nil {
			v.reroute()
		}
		if trusted != applied {
			for _, t := range v.tags {
				t.lower(trusted.of(t.key.node, t.key.attribute))
			}
		}
		for _, f := range v.feeders {
			f.followConnection()
		}
		v.mu.Unlock()
		routed, applied = now, trusted
		_ = clock.Sleep(v.ctx, followPause)
	}
}

// followPause bounds what it costs to look at the devices after each change of the group's state.
const followPause = 10 * time.Millisecond

// reroute moves the tags whose source has other settings, has come or has gone. v.mu is held.
func (v *values) reroute() {
	for l, f := range v.feeders {
		if !slices.Contains(v.g.links(), l) {
			f.cancel()
			delete(v.feeders, l)
		}
	}
	for all := range v.servers {
		all.follow()
	}
	for key, t := range v.tags {
		if f := v.feederOf(key); f != t.feeder {
			t.moveTo(f)
		}
	}
}

// nudge wakes a goroutine, unless that is under way.
func nudge(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
