package server

import (
	"bytes"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"quorate/opcua/space"

	"github.com/gopcua/opcua/ua"
)

const both = ua.TimestampsToReturnBoth

// setAll gives tag 0 values at several servers, each with a timestamp of its own.
func setAll(servers []*twin, values ...int64) {
	for _, v := range values {
		pass(time.Millisecond)
		for _, s := range servers {
			s.feed.set(0, v, time.Now())
		}
	}
}

func (s *twin) wantShadows(n int) {
	s.t.Helper()
	if got := s.mirror.Stats().Shadows; got != n {
		s.t.Fatalf("%s has %d shadows, want %d", s.name, got, n)
	}
}

func TestMessagesWaitForASilentPeer(t *testing.T) {
	patient := func(net.Addr) time.Duration { return 3 * time.Second }
	for name, c := range map[string]struct {
		cfg   MirrorConfig
		reset time.Duration
		wait  time.Duration
	}{
		"any client":             {wait: shortPatience},
		"a client by address":    {cfg: MirrorConfig{Patience: patient}, wait: 3 * time.Second},
		"a lease is renewed":     {cfg: MirrorConfig{Patience: patient, Reached: func(ago time.Duration) bool { return ago >= 300*time.Millisecond }}, wait: 400 * time.Millisecond},
		"a reset":                {cfg: MirrorConfig{Patience: patient}, reset: 200 * time.Millisecond, wait: 200 * time.Millisecond},
		"a connection timed out": {cfg: MirrorConfig{Patience: patient}, reset: 2500 * time.Millisecond, wait: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inTwins(t, func(t *testing.T, w *twins) {
				a, _, cable := w.pair(c.cfg)
				sub, _ := a.watchTags(1, 10, both)
				client, neighbour := a.rover(t, sub), a.other()
				client.run(100 * time.Millisecond)
				cable.silence()
				if c.reset > 0 {
					time.AfterFunc(100*time.Millisecond+c.reset, cable.reset)
				}
				setAll(w.all[:1], 1)
				neighbour.call(&ua.CreateSubscriptionRequest{RequestedPublishingInterval: 150})
				neighbour.publish()
				client.run(90*time.Millisecond + c.wait)
				client.wantSeen(0)
				wantFault(t, a.call(&ua.RepublishRequest{SubscriptionID: sub, RetransmitSequenceNumber: 1}), ua.StatusBadMessageNotAvailable)
				if len(neighbour.ch.take()) != 1 {
					t.Error("a subscription that has no shadow was held up")
				}
				client.run(2 * patiencePoll)
				client.wantSeen(0, seen{1, false})
				setAll(w.all[:1], 2)
				client.run(100 * time.Millisecond) // The peer is waited for once.
				client.wantSeen(0, seen{1, false}, seen{2, false})
				if stats := a.mirror.Stats(); stats.PeersInStep != 0 {
					t.Errorf("%+v", stats)
				}
				cable.mend()
				if client.run(granularity); c.reset == 0 && a.mirror.Stats().PeersInStep != 1 {
					t.Error("the peer has caught up, and is not waited for")
				}
			})
		})
	}
}

// TestWhatAClientGetsAfterATransfer has the client get some values of the first server, whose source
// may have given others than that of the second.
func TestWhatAClientGetsAfterATransfer(t *testing.T) {
	for name, c := range map[string]struct {
		queue                   uint32
		told, ahead, afterwards []int64 // at the first; at the second, before and after the transfer
		initial, behind         bool
		want                    []seen
	}{
		"the peer is ahead":      {queue: 9, told: []int64{1, 2}, ahead: []int64{1, 2, 3, 4}, initial: true, want: []seen{{3, false}, {4, false}}},
		"the peer lags":          {queue: 9, told: []int64{1, 2, 3}, ahead: []int64{1}, afterwards: []int64{2, 3, 4}, want: []seen{{4, false}}},
		"a value that toggles":   {queue: 9, told: []int64{0, 1, 0}, ahead: []int64{0, 1, 0, 1, 0}, want: []seen{{1, false}, {0, false}}},
		"initial values":         {queue: 9, told: []int64{1}, ahead: []int64{1}, initial: true, want: []seen{{1, true}}},
		"no initial values":      {queue: 9, told: []int64{1}, ahead: []int64{1}},
		"a queue that just fits": {queue: 2, told: []int64{1, 2}, ahead: []int64{1, 2, 3, 4}, want: []seen{{3, false}, {4, false}}},
		"a queue that overflows": {queue: 2, told: []int64{1}, ahead: []int64{1, 2, 3, 4}, want: []seen{{3, true}, {4, false}}},
		"a queue of one":         {queue: 1, told: []int64{1, 2}, ahead: []int64{1, 2, 3, 4}, want: []seen{{4, false}}},
		"sources that differ":    {queue: 9, told: []int64{1, 5}, ahead: []int64{1}, afterwards: []int64{7}, want: []seen{{7, true}}},
		"sources that stay so":   {queue: 9, told: []int64{1, 5}, ahead: []int64{1}, want: []seen{{1, true}}},
		"a shadow that's behind": {queue: 9, told: []int64{1}, ahead: []int64{1, 2}, behind: true, want: []seen{{1, true}, {2, true}}},
	} {
		t.Run(name, func(t *testing.T) {
			inTwins(t, func(t *testing.T, w *twins) {
				a, b, cable := w.pair(MirrorConfig{})
				sub, _ := a.watchTags(1, c.queue, both)
				client := a.rover(t, sub)
				if client.run(10 * time.Millisecond); c.behind {
					cable.reset()
				}
				setAll(w.all[1:], c.ahead...)
				setAll(w.all[:1], c.told...)
				client.run(100 * time.Millisecond)
				cable.reset()
				clear(client.got)
				client.move(b, c.initial)
				setAll(w.all[1:], c.afterwards...)
				client.run(maxLag + time.Second)
				client.wantSeen(0, c.want...)
			})
		})
	}
}

func TestValuesThatTheFirstServerLostAreAtTheSecond(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, b, _ := w.pair(MirrorConfig{})
		sub, _ := a.watchTags(1, 10, both)
		client := a.rover(t, sub)
		client.run(10 * time.Millisecond)
		setAll(w.all, 1)
		a.feed.give(0, &ua.DataValue{Status: ua.StatusBadNoCommunication})
		setAll(w.all[1:], 2, 3)
		client.run(100 * time.Millisecond)
		client.move(b, true)
		client.run(100 * time.Millisecond)
		client.wantSeen(0, seen{1, false}, seen{-1, false}, seen{2, false}, seen{3, false})
	})
}

func TestItemsStayAtTheSourceWhileASubscriptionBecomesAShadow(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, b, _ := w.pair(MirrorConfig{})
		sub, _ := a.watchTags(1, 10, both)
		client := a.rover(t, sub)
		client.run(100 * time.Millisecond)
		client.move(b, true)
		client.run(100 * time.Millisecond)
		a.wantShadows(1)
		pass(holdTapsFor)
		a.feed.mu.Lock()
		defer a.feed.mu.Unlock()
		if taps := len(a.feed.taps[space.KeyOf(tagID(0))]); a.feed.ended != 0 || taps != 1 {
			t.Errorf("the tag has ended %d times and has %d taps, want never and the shadow's", a.feed.ended, taps)
		}
	})
}

func TestEventsComeOnceAcrossATransfer(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, b, _ := w.pair(MirrorConfig{})
		sub := a.subscribe().SubscriptionID
		a.monitorFed(sub, ua.ReadValueID{NodeID: tagID(0), AttributeID: ua.AttributeIDEventNotifier}, ua.MonitoringParameters{
			Filter: ua.NewExtensionObject(&ua.EventFilter{SelectClauses: []*ua.SimpleAttributeOperand{
				{AttributeID: ua.AttributeIDValue, BrowsePath: []*ua.QualifiedName{{Name: "SourceName"}}},
				{AttributeID: ua.AttributeIDValue, BrowsePath: []*ua.QualifiedName{{Name: "EventId"}}},
			}}),
		})
		emit := func(s *twin, names ...string) {
			for _, taps := range s.feed.taps {
				for _, name := range names {
					taps[0].sink.Event([]*ua.Variant{ua.MustVariant(name), ua.MustVariant([]byte(s.name + name)), nullVariant, nullVariant})
				}
			}
		}
		client := a.rover(t, sub)
		client.run(10 * time.Millisecond)
		emit(a, "one", "two")
		emit(b, "one", "three")
		client.run(100 * time.Millisecond)
		client.move(b, true)
		emit(b, "two", "four")
		if client.run(200 * time.Millisecond); !slices.Equal(client.events, []string{"one", "two", "three", "four"}) {
			t.Error(client.events)
		}
	})
}

func TestAPeerThatIsTooFarBehindIsDropped(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, _, cable := w.pair(MirrorConfig{})
		cable.silence()
		heavy := &record{Kind: recordAcks, Numbers: make([]uint32, 1<<20)}
		for range maxBacklog / heavy.weight() {
			a.mirror.post(heavy, nil, a.mirror.allLinks()...)
		}
		for _, links := range []int{1, 1, 0} {
			if pass(0); len(a.mirror.allLinks()) != links {
				t.Fatalf("there are not %d links", links)
			}
			a.mirror.post(heavy, nil, a.mirror.allLinks()...)
		}
	})
}

// countedConn counts what is written to it.
type countedConn struct {
	net.Conn
	written atomic.Int64
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.written.Add(int64(len(p)))
	return c.Conn.Write(p)
}

// TestMirroringCostsByValuesNotByItems has the most items that a subscription may have.
func TestMirroringCostsByValuesNotByItems(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, b := w.server("a", Limits{}, MirrorConfig{}), w.server("b", Limits{}, MirrorConfig{})
		sub, items := a.watchTags(DefaultLimits.MaxItemsPerSubscription, 1, both)
		near, far := net.Pipe()
		conn := &countedConn{Conn: near}
		w.running.Go(func() { _ = a.mirror.Send(w.ctx, "b", conn) })
		w.running.Go(func() { _ = b.mirror.Receive(far) })
		client := a.rover(t, sub)
		client.run(granularity)
		conn.written.Store(0)
		setAll(w.all, 1)
		client.run(100 * time.Millisecond)
		if n := conn.written.Load(); n == 0 || n > 500 || int(b.v.engine.items.Load()) != len(items) {
			t.Errorf("one value took %d bytes, and the peer has %d items", n, b.v.engine.items.Load())
		}
	})
}

func FuzzMirrorReceive(f *testing.F) {
	name, terms := lineage{ID: 1, Key: 2}, []termsRecord{{Interval: 100, User: "ada"}}
	value := &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(int64(1))}
	item := itemRecord{ID: 3, Request: fedItem(1, ua.ReadValueID{}, ua.MonitoringParameters{}).ItemsToCreate[0], Triggers: []uint32{3}, Told: []*ua.DataValue{value}}
	message := messageRecord{Values: []uint32{3}, Message: &ua.NotificationMessage{SequenceNumber: 1, NotificationData: []*ua.ExtensionObject{
		extension(dataChangeType, &ua.DataChangeNotification{MonitoredItems: []*ua.MonitoredItemNotification{{Value: value}}}),
	}}}
	var stream []byte
	for _, r := range []*record{
		{Kind: recordHello, Process: 1}, {Kind: recordWhole, Sub: name, Terms: terms, Items: []itemRecord{item}},
		{Kind: recordMessage, Sub: name, Messages: []messageRecord{message}}, {Kind: recordAcks, Sub: name, Numbers: []uint32{1}},
		{Kind: recordChange, Sub: name, Terms: terms, Numbers: []uint32{3}}, {Kind: recordOrphan, Sub: name}, {Kind: 99},
	} {
		b, err := framed(r)
		if err != nil {
			f.Fatal(err)
		}
		stream = append(stream, b...)
		f.Add(slices.Clone(stream))
	}
	f.Add([]byte{255, 255, 255, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		r, m := newRig(t, Limits{}), NewMirror(MirrorConfig{})
		r.v.engine.feed = &handFeed{}
		m.attach(r.v)
		if m.Receive(struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(b), io.Discard}) == nil {
			t.Error("the end of the input was no error")
		}
		if r.v.shutdown(); r.v.engine.subscriptions.Load()|r.v.engine.items.Load() != 0 {
			t.Error("something is left")
		}
	})
}
