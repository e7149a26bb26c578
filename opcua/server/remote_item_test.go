package server

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// handFeed is a Feed of namespace 9 whose values the test makes, under the virtual clock.
type handFeed struct {
	delay time.Duration // of Ask
	offer Offer

	mu   sync.Mutex
	taps []*handTap
}

type handTap struct {
	feed *handFeed
	want Want
	sink Sink
}

var fedTag = ua.NewStringNodeID(9, "tag")

func (f *handFeed) Feeds(node space.Key) bool { return node.Namespace() == 9 || node == serverObject }
func (f *handFeed) Holder(uint16) string      { return "hand" }

func (f *handFeed) Ask(ctx context.Context, wants []Want) ([]Offer, func()) {
	select {
	case <-time.After(f.delay):
	case <-ctx.Done():
	}
	return slices.Repeat([]Offer{f.offer}, len(wants)), func() {}
}

func (f *handFeed) Tap(want Want, sink Sink) Tap {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.taps = append(f.taps, &handTap{f, want, sink})
	return f.taps[len(f.taps)-1]
}

func (t *handTap) Change(want Want) { t.want = want }

func (t *handTap) Close() {
	t.feed.mu.Lock()
	defer t.feed.mu.Unlock()
	t.feed.taps = slices.DeleteFunc(t.feed.taps, func(o *handTap) bool { return o == t })
}

// send gives all taps a value with a source timestamp, in milliseconds from some time.
func (f *handFeed) send(value any, ms int) {
	dv := &ua.DataValue{Value: ua.MustVariant(value), SourceTimestamp: time.UnixMilli(1e12 + int64(ms)), ServerTimestamp: time.Now()}
	dv.UpdateMask()
	for _, t := range f.taps {
		t.sink.Value(Sample{Value: dv, Span: 200})
	}
}

func withFeed(t *testing.T, fn func(t *testing.T, r *rig, f *handFeed, sub uint32)) {
	t.Helper()
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		f := &handFeed{}
		r.v.cfg.Feed, r.v.engine.feed = f, f
		fn(t, r, f, r.subscribe(func(c *ua.CreateSubscriptionRequest) { c.RequestedLifetimeCount = 1000 }).SubscriptionID)
	})
}

// afterTrip returns the answer to a request that leaves the connection.
func (r *rig) afterTrip(req ua.Request) ua.Response {
	r.t.Helper()
	r.post(r.ch, r.auth, req)
	synctest.Wait()
	return r.ch.take()[0].resp
}

func fedItem(sub uint32, read ua.ReadValueID, params ua.MonitoringParameters) *ua.CreateMonitoredItemsRequest {
	if read.NodeID == nil {
		read.NodeID = fedTag
	}
	if read.AttributeID == 0 {
		read.AttributeID = ua.AttributeIDValue
	}
	params.QueueSize, params.DiscardOldest = 100, true
	return &ua.CreateMonitoredItemsRequest{SubscriptionID: sub, TimestampsToReturn: ua.TimestampsToReturnSource, ItemsToCreate: []*ua.MonitoredItemCreateRequest{
		{ItemToMonitor: &read, MonitoringMode: ua.MonitoringModeReporting, RequestedParameters: &params},
	}}
}

func (r *rig) monitorFed(sub uint32, read ua.ReadValueID, params ua.MonitoringParameters) *ua.MonitoredItemCreateResult {
	r.t.Helper()
	return want[*ua.CreateMonitoredItemsResponse](r.t, r.afterTrip(fedItem(sub, read, params))).Results[0]
}

// nextMessage returns the response to one more Publish request.
func (r *rig) nextMessage() ua.Response {
	r.t.Helper()
	r.publish()
	return r.after(time.Second)[0].resp
}

func TestRemoteValuesAreSampledByTheirOwnTimes(t *testing.T) {
	for name, c := range map[string]struct {
		interval float64
		times    []int
		want     []int64
	}{
		"with jitter none is lost":     {100, []int{0, 190, 200, 300, 400, 489, 500, 600}, []int64{0, 190, 200, 300, 400, 489, 500, 600}},
		"at 0 all come":                {0, []int{0, 1, 2, 3}, []int64{0, 1, 2, 3}},
		"faster ones are thinned out":  {100, []int{0, 40, 80, 120, 160, 200, 240, 280, 320, 360}, []int64{0, 40, 80, 200, 280, 360}},
		"the last one comes by itself": {500, []int{0, 1, 2, 3}, []int64{0, 1, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			withFeed(t, func(t *testing.T, r *rig, f *handFeed, sub uint32) {
				r.monitorFed(sub, ua.ReadValueID{}, ua.MonitoringParameters{SamplingInterval: c.interval})
				for _, ms := range c.times { // In one burst.
					f.send(int32(ms), ms)
				}
				r.after(time.Second)
				if got := ints(t, r.nextMessage()); !slices.Equal(got, c.want) {
					t.Errorf("got %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestRemoteItemsHaveTheirOwnFilterRangeAndTimestamps(t *testing.T) {
	withFeed(t, func(t *testing.T, r *rig, f *handFeed, sub uint32) {
		percent := ua.NewExtensionObject(&ua.DataChangeFilter{Trigger: ua.DataChangeTriggerStatusValue, DeadbandType: uint32(ua.DeadbandTypePercent), DeadbandValue: 5})
		made := r.monitorFed(sub, ua.ReadValueID{IndexRange: "1"}, ua.MonitoringParameters{Filter: percent})
		for i, v := range [][]int32{{0, 0}, {50, 10}, {50, 11}, {1}} {
			f.send(v, i)
		}
		got := values(t, r.nextMessage())
		if len(got) != 3 || !slices.Equal(got[1].Value.Value.Value().([]int32), []int32{11}) || got[2].Value.Status != ua.StatusBadIndexRangeNoData {
			t.Fatalf("got %d values", len(got))
		}
		if dv := got[1].Value; dv.SourceTimestamp.UnixMilli() != 1e12+2 || dv.Has(ua.DataValueServerTimestamp) {
			t.Errorf("timestamps: %+v", dv)
		}
		f.offer.Interval = time.Second
		modified := want[*ua.ModifyMonitoredItemsResponse](t, r.afterTrip(&ua.ModifyMonitoredItemsRequest{SubscriptionID: sub, ItemsToModify: []*ua.MonitoredItemModifyRequest{
			{MonitoredItemID: made.MonitoredItemID, RequestedParameters: &ua.MonitoringParameters{SamplingInterval: 300}},
		}})).Results[0]
		if w := f.taps[0].want; modified.RevisedSamplingInterval != 1000 || w.Interval != time.Second || w.Deadband != ua.DeadbandTypeNone {
			t.Errorf("%+v, and it wants %+v", modified, w)
		}
		r.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
		if len(f.taps) != 0 {
			t.Error("the tap has outlived its item")
		}
	})
}

func TestRemoteItemsAreMadeOffTheConnection(t *testing.T) {
	withFeed(t, func(t *testing.T, r *rig, f *handFeed, sub uint32) {
		f.delay, f.offer.Status = time.Second, ua.StatusBadNodeIDUnknown
		r.post(r.ch, r.auth, fedItem(sub, ua.ReadValueID{}, ua.MonitoringParameters{}))
		r.subscribe() // Is answered meanwhile.
		if got := want[*ua.CreateMonitoredItemsResponse](t, r.after(time.Second)[0].resp).Results[0]; got.StatusCode != f.offer.Status {
			t.Errorf("got %v", got.StatusCode)
		}
		f.offer.Status = ua.StatusOK
		hasty := fedItem(sub, ua.ReadValueID{}, ua.MonitoringParameters{})
		hasty.RequestHeader = &ua.RequestHeader{TimeoutHint: 10}
		r.post(r.ch, r.auth, hasty)
		wantFault(t, r.after(time.Second)[0].resp, ua.StatusBadTimeout)
		if len(f.taps) != 0 {
			t.Error("an item was made that its client knows nothing of")
		}
	})
}

func TestAuditEventsOfOtherServersAreForAuditors(t *testing.T) {
	withFeed(t, func(t *testing.T, r *rig, f *handFeed, sub uint32) {
		filter := ua.NewExtensionObject(&ua.EventFilter{SelectClauses: []*ua.SimpleAttributeOperand{
			{TypeDefinitionID: ua.NewStringNodeID(9, "AlarmType"), AttributeID: ua.AttributeIDValue, BrowsePath: []*ua.QualifiedName{{Name: "Message"}}},
		}})
		made := r.monitorFed(sub, ua.ReadValueID{NodeID: serverObject.NodeID(), AttributeID: ua.AttributeIDEventNotifier}, ua.MonitoringParameters{Filter: filter})
		if made.StatusCode != ua.StatusOK {
			t.Fatal(made.StatusCode)
		}
		raise := func(text string, typ *ua.NodeID, action *ua.Variant) {
			f.taps[0].sink.Event([]*ua.Variant{ua.MustVariant(text), ua.MustVariant(typ), action})
		}
		raise("standard", ua.NewNumericNodeID(0, id.AuditEventType), nullVariant)
		raise("custom", ua.NewStringNodeID(9, "LoginType"), ua.MustVariant(time.Now()))
		raise("hot", ua.NewStringNodeID(9, "AlarmType"), nullVariant)
		f.taps[0].sink.Event(nil)
		events := want[*ua.PublishResponse](t, r.nextMessage()).NotificationMessage.NotificationData[0].Value.(*ua.EventNotificationList).Events
		if len(events) != 1 || len(events[0].EventFields) != 1 || events[0].EventFields[0].Value() != "hot" {
			t.Errorf("got %d events, first %v", len(events), events[0].EventFields)
		}
	})
}

func TestHugeValuesAreBoundedAndHoldUpNoOthers(t *testing.T) {
	withFeed(t, func(t *testing.T, r *rig, f *handFeed, sub uint32) {
		r.monitorFed(sub, ua.ReadValueID{}, ua.MonitoringParameters{ClientHandle: 1})
		r.monitor(sub, levelKey.NodeID(), 1)
		huge := func(size int, n byte) {
			b := make([]byte, size)
			b[0] = n
			f.send(b, int(n))
		}
		r.ch.backlog.Store(10 << 20)
		for n := range byte(8) {
			huge(10_000_000, n)
		}
		r.publish()
		resp := r.after(100 * time.Millisecond)[0].resp.(*ua.PublishResponse)
		if got := values(t, resp); len(got) != 1 || got[0].ClientHandle != 7 || resp.MoreNotifications {
			t.Fatalf("%d values go to a client that has no room for a huge one", len(got))
		}
		r.ch.backlog.Store(0)
		for n := byte(5); n < 12; n++ {
			resp = r.nextMessage().(*ua.PublishResponse)
			got := values(t, resp)
			if len(got) != 1 || got[0].Value.Value.ByteString()[0] != n || (got[0].Value.Status&infoOverflow != 0) != (n == 5) {
				t.Fatalf("want %d alone: got %d values, first %d with %v", n, len(got), got[0].Value.Value.ByteString()[0], got[0].Value.Status)
			}
			if n >= 7 {
				huge(10_000_000, n+1)
			}
		}
		if kept := resp.AvailableSequenceNumbers; len(kept) != 3 {
			t.Errorf("kept for Republish: %v", kept)
		}
		r.nextMessage()
		huge(17<<20, 13)
		f.send(int32(14), 14)
		if got := values(t, r.nextMessage()); len(got) != 2 || got[0].Value.Status != ua.StatusBadEncodingLimitsExceeded || got[1].Value.Value.Int() != 14 {
			t.Errorf("got %d values, first %v", len(got), got[0].Value.Status)
		}
	})
}
