package server

import (
	"context"
	"math"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// Feed gives monitored items the values and events of nodes that other servers hold. Sampling,
// filters of values, index ranges and queues stay with the items.
type Feed interface {
	// Feeds reports whether a node is for the feed to tell of: one of another server, or the Server
	// object while there are other servers, whose events it then has too. It must be cheap.
	Feeds(node space.Key) bool
	// Holder is as in Remote.
	Holder(namespace uint16) string
	// Ask has the other servers judge wants, and waits for them at most until ctx ends. What it has
	// made there stays until release is called, so that the taps that follow find it.
	Ask(ctx context.Context, wants []Want) (offers []Offer, release func())
	// Tap has a sink told of what is wanted, beginning with the present value, and waits for nothing.
	// What is wrong with a node comes as a value's status. The sink may be called before Tap returns.
	Tap(want Want, sink Sink) Tap
}

// Want is what an item wants of a Feed.
type Want struct {
	Node      space.Key
	Attribute ua.AttributeID
	Encoding  ua.QualifiedName
	Interval  time.Duration
	Deadband  ua.DeadbandType // any takes a number, and Percent an EURange too
	Events    *ua.EventFilter // with the attribute EventNotifier; never modified
}

// Offer is the answer to a Want.
type Offer struct {
	Status   ua.StatusCode
	Interval time.Duration         // at which the other server samples
	Events   *ua.EventFilterResult // may be nil
}

// Sample is a value on its way from a Feed to an item.
type Sample struct {
	// Value is whole, has a server timestamp, and is never modified.
	Value *ua.DataValue
	// Interval is that at which the other server samples.
	Interval time.Duration
	// Span is the width of the node's EURange, where a Want needs it and it is known; else 0.
	Span float64
}

// Sink is an item as a Feed sees it. Its methods wait for no client, and do not call the feed.
type Sink interface {
	Value(Sample)
	Event(fields []*ua.Variant)
}

// Tap is a Sink's place at a Feed. Its methods wait for no other server.
type Tap interface {
	// Change takes another Interval and Deadband. No value is lost or repeated by it.
	Change(Want)
	// Close ends the calls of the sink before it returns.
	Close()
}

// offers are the answers of the feed to the operations of a request, by their places in it. Those
// that are no concern of the feed have none.
type offers map[int]Offer

// isRemote reports whether a node is another server's.
func (e *engine) isRemote(node space.Key) bool {
	return e.feed != nil && node.Namespace() != 0 && e.feed.Feeds(node)
}

// fed reports whether the feed has a say in the making of an item.
func (e *engine) fed(read *ua.ReadValueID) bool {
	if e.feed == nil || read == nil {
		return false
	}
	node := space.KeyOf(read.NodeID)
	return e.isRemote(node) || node == serverObject && read.AttributeID == ua.AttributeIDEventNotifier && e.feed.Feeds(node)
}

// feedTrip returns the trip of a request for items of which other servers have to be asked, or nil.
func (v *services) feedTrip(s *session, req ua.Request) *trip {
	var wants map[int]Want
	var answer func(offers) (ua.Response, ua.StatusCode)
	switch r := req.(type) {
	case *ua.CreateMonitoredItemsRequest:
		wants = s.pub.wanted(r)
		answer = func(offered offers) (ua.Response, ua.StatusCode) { return v.createItems(s, r, offered) }
	case *ua.ModifyMonitoredItemsRequest:
		wants = s.pub.wantedAnew(r)
		answer = func(offered offers) (ua.Response, ua.StatusCode) { return s.pub.modifyItems(r, offered) }
	}
	if len(wants) == 0 {
		return nil
	}
	t := &trip{}
	for _, w := range wants {
		t.visit(v.engine.feed.Holder(w.Node.Namespace()))
	}
	t.run = func(ctx context.Context, _ func() (ua.Response, ua.StatusCode)) (ua.Response, ua.StatusCode) {
		offered, release := v.engine.ask(ctx, wants)
		defer release()
		if v.trips.settle(t); ctx.Err() != nil { // No item is made of which the client would not learn.
			return nil, ua.StatusBadTimeout
		}
		return answer(offered)
	}
	return t
}

func (e *engine) ask(ctx context.Context, wants map[int]Want) (offers, func()) {
	places, list := make([]int, 0, len(wants)), make([]Want, 0, len(wants))
	for i, w := range wants {
		places, list = append(places, i), append(list, w)
	}
	answers, release := e.feed.Ask(ctx, list)
	offered := make(offers, len(places))
	for n, i := range places {
		offered[i] = answers[n]
	}
	return offered, release
}

// wanted returns what the items of a request would want of the feed. Those that will be refused
// anyway cost the other servers nothing.
func (p *publisher) wanted(r *ua.CreateMonitoredItemsRequest) map[int]Want {
	e, wants := p.engine, map[int]Want{}
	s, publishing := p.subscription(r.SubscriptionID)
	if s == nil || e.operations(len(r.ItemsToCreate)) != ua.StatusOK || !validTimestamps(r.TimestampsToReturn) {
		return nil
	}
	for i, c := range r.ItemsToCreate {
		if !e.fed(c.ItemToMonitor) {
			continue
		}
		if it, _, status := e.newItem(s, c, r.TimestampsToReturn, publishing); status == ua.StatusOK {
			wants[i] = it.want(it.read, it.filter, it.remote.events)
		}
	}
	return wants
}

// wantedAnew returns what the items of other servers' nodes would want if they were modified.
func (p *publisher) wantedAnew(r *ua.ModifyMonitoredItemsRequest) (wants map[int]Want) {
	e := p.engine
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.subs[r.SubscriptionID]
	if s == nil || e.operations(len(r.ItemsToModify)) != ua.StatusOK {
		return nil
	}
	for i, m := range r.ItemsToModify {
		it := s.items[m.MonitoredItemID]
		if it == nil || it.remote == nil || it.read.node == serverObject {
			continue
		}
		filter, events, status := e.parseRemoteFilter(m.RequestedParameters.Filter, it.read)
		if status == ua.StatusOK {
			if wants == nil {
				wants = map[int]Want{}
			}
			wants[i] = it.want(e.reviseSampling(m.RequestedParameters.SamplingInterval, s.interval, it.read), filter, events)
		}
	}
	return wants
}

func (it *item) want(key watchKey, filter dataFilter, events *ua.EventFilter) Want {
	w := Want{Node: key.node, Attribute: key.attribute, Encoding: key.encoding, Interval: key.interval, Events: events}
	if filter.percent {
		w.Deadband = ua.DeadbandTypePercent
	} else if filter.deadband >= 0 && !it.hears {
		w.Deadband = ua.DeadbandTypeAbsolute
	}
	return w
}

// newRemoteItem is newItem for a node of another server. It asks that server nothing: if the item is
// added without an offer, what the server has against it comes as the status of its value.
func (e *engine) newRemoteItem(it *item, key watchKey, params *ua.MonitoringParameters, publishing time.Duration) (status ua.StatusCode) {
	it.remote = &remoteItem{item: it}
	it.hears = key.attribute == ua.AttributeIDEventNotifier
	if key.indexRange != "" {
		var ok bool
		if it.remote.part, ok = space.ParseRange(key.indexRange); !ok {
			return ua.StatusBadIndexRangeInvalid
		}
	}
	it.filter, it.remote.events, status = e.parseRemoteFilter(params.Filter, key)
	it.events = e.ownSelections(it.remote.events)
	it.read = e.reviseSampling(params.SamplingInterval, publishing, key)
	return status
}

func (e *engine) parseRemoteFilter(x *ua.ExtensionObject, key watchKey) (filter dataFilter, events *ua.EventFilter, status ua.StatusCode) {
	if key.attribute == ua.AttributeIDEventNotifier {
		events, status = e.forwardedFilter(x)
		return filter, events, status
	}
	filter, status = e.parseFilter(x, key)
	return filter, nil, status
}

// remoteDeadband is deadband for a node of another server, of whose type and range the feed knows.
func remoteDeadband(f *ua.DataChangeFilter) (width float64, percent bool, status ua.StatusCode) {
	percent = f.DeadbandType == uint32(ua.DeadbandTypePercent)
	switch {
	case f.DeadbandType == uint32(ua.DeadbandTypeNone):
		return -1, false, ua.StatusOK
	case !(f.DeadbandValue >= 0) || math.IsInf(f.DeadbandValue, 0), f.DeadbandType > uint32(ua.DeadbandTypePercent), percent && f.DeadbandValue > 100:
		return -1, false, ua.StatusBadDeadbandFilterInvalid
	}
	return f.DeadbandValue, percent, ua.StatusOK
}

// accept revises the way in which an item is read by what its node's server offers. The result is
// that of an event filter.
func (o Offer) accept(key *watchKey) (*ua.ExtensionObject, ua.StatusCode) {
	if key.attribute == ua.AttributeIDEventNotifier {
		return forwardedResult(o.Events), o.Status
	}
	key.interval = max(key.interval, o.Interval)
	return nil, o.Status
}

// modifyRemote is the end of modify for an item of another server's node. owner.mu is held.
func (e *engine) modifyRemote(it *item, key watchKey, filter dataFilter, events *ua.EventFilter) {
	e.hub.mu.Lock()
	defer e.hub.mu.Unlock()
	r := it.remote
	tapped := r.tap != nil
	if it.hears {
		r.end()
	}
	r.mu.Lock()
	it.read, it.filter, r.events = key, filter, events
	r.interval, r.timestamps = key.interval, key.timestamps
	r.mu.Unlock()
	if tapped && it.hears {
		r.begin(key)
	} else if tapped {
		r.tap.Change(it.want(key, filter, nil))
	}
}
