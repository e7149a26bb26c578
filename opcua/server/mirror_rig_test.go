package server

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
	"quorate/opcua/wire"
	"quorate/testkit"
)

// tagFeed is a source as one server sees it: tags of namespace 9, by their numbers.
type tagFeed struct {
	mu     sync.Mutex
	taps   map[space.Key][]*tagTap
	values map[space.Key]*ua.DataValue
	ended  int // how often a tag has lost its last tap
}

type tagTap struct {
	feed *tagFeed
	node space.Key
	sink Sink
}

func tagID(n int) *ua.NodeID { return ua.NewNumericNodeID(9, uint32(n)) }

func (f *tagFeed) Feeds(node space.Key) bool { return node.Namespace() == 9 }
func (f *tagFeed) Holder(uint16) string      { return "tags" }
func (f *tagFeed) Ask(_ context.Context, wants []Want) ([]Offer, func()) {
	return make([]Offer, len(wants)), func() {}
}

func (f *tagFeed) Tap(want Want, sink Sink) Tap {
	f.mu.Lock()
	defer f.mu.Unlock()
	tap := &tagTap{f, want.Node, sink}
	f.taps[want.Node] = append(f.taps[want.Node], tap)
	if dv := f.values[want.Node]; dv != nil {
		sink.Value(Sample{Value: dv})
	}
	return tap
}

func (t *tagTap) Change(Want) {}
func (t *tagTap) Close() {
	t.feed.mu.Lock()
	defer t.feed.mu.Unlock()
	t.feed.taps[t.node] = slices.DeleteFunc(t.feed.taps[t.node], func(o *tagTap) bool { return o == t })
	if len(t.feed.taps[t.node]) == 0 {
		t.feed.ended++
	}
}

func (f *tagFeed) give(tag int, dv *ua.DataValue) {
	dv.ServerTimestamp = time.Now()
	dv.UpdateMask()
	f.mu.Lock()
	defer f.mu.Unlock()
	key := space.KeyOf(tagID(tag))
	f.values[key] = dv
	for _, t := range f.taps[key] {
		t.sink.Value(Sample{Value: dv})
	}
}

func (f *tagFeed) set(tag int, value int64, at time.Time) {
	f.give(tag, &ua.DataValue{Value: ua.MustVariant(value), SourceTimestamp: at})
}

// twin is one of several servers that mirror each other, with a session of ada.
type twin struct {
	*rig
	name   string
	feed   *tagFeed
	mirror *Mirror
}

// twins is a bubble in which servers and their cables are made, and end.
type twins struct {
	t       *testing.T
	ctx     context.Context
	running sync.WaitGroup
	all     []*twin
}

func inTwins(t *testing.T, fn func(t *testing.T, w *twins)) {
	t.Helper()
	testkit.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		w := &twins{t: t, ctx: ctx}
		defer func() {
			cancel()
			w.running.Wait()
			for _, s := range w.all {
				s.v.shutdown()
				if e := s.v.engine; e.subscriptions.Load()|e.items.Load()|e.queued.Load()|e.links.Load()|e.eventItems.Load() != 0 || len(e.registry.subs)+len(e.registry.shadows) != 0 {
					t.Errorf("%s has left behind %d subscriptions and %d items", s.name, e.subscriptions.Load(), e.items.Load())
				}
			}
		}()
		fn(t, w)
	})
}

func (w *twins) server(name string, limits Limits, cfg MirrorConfig) *twin {
	s := &twin{rig: newRig(w.t, limits), name: name, mirror: NewMirror(cfg)}
	s.feed = &tagFeed{taps: map[space.Key][]*tagTap{}, values: map[space.Key]*ua.DataValue{}}
	s.v.cfg.Feed, s.v.engine.feed = s.feed, s.feed
	s.mirror.attach(s.v)
	w.running.Go(func() { s.v.engine.schedule.run(w.ctx) })
	s.auth = s.connect(s.ch)
	s.allAre("ada")
	w.all = append(w.all, s)
	return s
}

// pair returns two servers, and the cable on which the first tells the second.
func (w *twins) pair(cfg MirrorConfig) (a, b *twin, c *cable) {
	a, b = w.server("a", Limits{}, cfg), w.server("b", Limits{}, cfg)
	w.join(b, a, 0)
	return a, b, w.join(a, b, 0)
}

// cable is a connection that takes time, and can fall silent or be reset.
type cable struct {
	latency time.Duration
	reset   func()

	mu     sync.Mutex
	mended chan struct{} // nil unless it is silent
}

func (c *cable) silence() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mended == nil {
		c.mended = make(chan struct{})
	}
}

func (c *cable) mend() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mended != nil {
		close(c.mended)
		c.mended = nil
	}
}

func (c *cable) carry(ctx context.Context, to io.Writer, from io.Reader) {
	buf := make([]byte, 1<<16)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		<-time.After(c.latency)
		c.mu.Lock()
		mended := c.mended
		c.mu.Unlock()
		if mended != nil {
			select {
			case <-mended:
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			return
		}
		_, _ = to.Write(buf[:n]) // The reading fails too.
	}
}

func (w *twins) join(from, to *twin, latency time.Duration) *cable {
	ctx, cancel := context.WithCancel(w.ctx)
	sender, near := net.Pipe()
	far, receiver := net.Pipe()
	c := &cable{latency: latency, reset: cancel}
	w.running.Go(func() { _ = from.mirror.Send(w.ctx, to.name, sender) })
	w.running.Go(func() {
		if err := to.mirror.Receive(receiver); !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrClosedPipe) {
			w.t.Errorf("%s receives: %v", to.name, err)
		}
	})
	w.running.Go(func() { c.carry(ctx, far, near) })
	w.running.Go(func() { c.carry(ctx, near, far) })
	w.running.Go(func() {
		<-ctx.Done()
		_, _ = near.Close(), far.Close()
	})
	synctest.Wait()
	return c
}

func pass(d time.Duration) {
	<-time.After(d) // Virtual.
	synctest.Wait()
}

// watchTags makes a subscription with an item for each of n tags, whose handle is the tag's number.
func (s *twin) watchTags(n int, queue uint32, timestamps ua.TimestampsToReturn) (sub uint32, items []uint32) {
	s.t.Helper()
	sub = s.subscribe(func(r *ua.CreateSubscriptionRequest) { r.RequestedLifetimeCount, r.RequestedMaxKeepAliveCount = 100, 3 }).SubscriptionID
	for first := 0; first < n; first += 1000 {
		req := &ua.CreateMonitoredItemsRequest{SubscriptionID: sub, TimestampsToReturn: timestamps}
		for tag := first; tag < min(first+1000, n); tag++ {
			req.ItemsToCreate = append(req.ItemsToCreate, &ua.MonitoredItemCreateRequest{
				ItemToMonitor:       &ua.ReadValueID{NodeID: tagID(tag), AttributeID: ua.AttributeIDValue},
				MonitoringMode:      ua.MonitoringModeReporting,
				RequestedParameters: &ua.MonitoringParameters{ClientHandle: uint32(tag), QueueSize: queue, DiscardOldest: true},
			})
		}
		for _, r := range want[*ua.CreateMonitoredItemsResponse](s.t, s.afterTrip(req)).Results {
			items = append(items, r.MonitoredItemID)
		}
	}
	return sub, items
}

// decoded returns a message as a client sees it.
func decoded(t testing.TB, msg *ua.NotificationMessage) *ua.NotificationMessage {
	t.Helper()
	b, err := wire.Append(nil, msg)
	got := new(ua.NotificationMessage)
	if err == nil {
		err = wire.Decode(b, got, wire.Limits{})
	}
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// seen is a value that a client has got.
type seen struct {
	value  int64 // -1 for one that is Bad
	marked bool
}

// rover is a client that publishes, acknowledges and comes back as node-opcua does.
type rover struct {
	t      *testing.T
	at     *other
	sub    uint32
	last   uint32 // the sequence number of the last message, or keep-alive
	newest uint32 // that of the last message
	acks   []*ua.SubscriptionAcknowledgement
	got    map[uint32][]seen // by handle
	events []string
}

func (s *twin) rover(t *testing.T, sub uint32) *rover {
	r := &rover{t: t, at: &other{s.rig, s.ch, s.auth}, sub: sub, last: 1<<32 - 1, got: map[uint32][]seen{}}
	r.at.publish()
	r.at.publish()
	return r
}

func (r *rover) hear(msg *ua.NotificationMessage) {
	r.t.Helper()
	r.last = msg.SequenceNumber
	if len(msg.NotificationData) == 0 {
		return
	}
	if msg.SequenceNumber <= r.newest {
		r.t.Errorf("message %d came after %d", msg.SequenceNumber, r.newest)
	}
	r.newest = msg.SequenceNumber
	for _, part := range decoded(r.t, msg).NotificationData {
		switch n := part.Value.(type) {
		case *ua.DataChangeNotification:
			for _, m := range n.MonitoredItems {
				v := seen{-1, m.Value.Status&infoOverflow != 0}
				if !isBad(m.Value.Status) {
					v.value = m.Value.Value.Int()
				}
				r.got[m.ClientHandle] = append(r.got[m.ClientHandle], v)
			}
		case *ua.EventNotificationList:
			for _, e := range n.Events {
				r.events = append(r.events, e.EventFields[0].String())
			}
		}
	}
}

// poll reads the responses that have come, and asks for more.
func (r *rover) poll() {
	r.t.Helper()
	for _, m := range r.at.ch.take() {
		msg := want[*ua.PublishResponse](r.t, m.resp).NotificationMessage
		if r.hear(msg); len(msg.NotificationData) > 0 {
			r.acks = append(r.acks, &ua.SubscriptionAcknowledgement{SubscriptionID: r.sub, SequenceNumber: msg.SequenceNumber})
		}
		r.at.publish(r.acks...)
		r.acks = nil
	}
}

func (r *rover) run(d time.Duration) {
	r.t.Helper()
	for range d / granularity {
		pass(granularity)
		r.poll()
	}
}

// move transfers the subscription to a new session at a server, and asks for what it has missed.
func (r *rover) move(to *twin, initial bool) {
	r.t.Helper()
	r.at = to.other()
	if status := r.at.transfer(initial, r.sub)[0].StatusCode; status != ua.StatusOK {
		r.t.Fatalf("the transfer to %s: %v", to.name, status)
	}
	for {
		again, ok := r.at.call(&ua.RepublishRequest{SubscriptionID: r.sub, RetransmitSequenceNumber: r.last + 1}).(*ua.RepublishResponse)
		if !ok {
			break
		}
		r.hear(again.NotificationMessage)
	}
	r.at.publish()
	r.at.publish()
}

func (r *rover) wantSeen(handle uint32, values ...seen) {
	r.t.Helper()
	if got := r.got[handle]; !slices.Equal(got, values) {
		r.t.Errorf("item %d has %v, want %v", handle, got, values)
	}
}
