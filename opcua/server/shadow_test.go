package server

import (
	"bytes"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

// definition returns what a server would tell of a subscription, without what is not defined.
func (s *twin) definition(id uint32) *record {
	sub := s.v.engine.registry.find(id)
	defer sub.lock().mu.Unlock()
	r := sub.whole()
	slices.SortFunc(r.Items, func(a, b itemRecord) int { return int(a.ID) - int(b.ID) })
	b, err := framed(&record{Terms: r.Terms, Items: r.Items})
	if r = new(record); err != nil || readFrame(bytes.NewReader(b), r) != nil {
		s.t.Fatal(err)
	}
	return r
}

func TestShadowsFollowEveryChange(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, b, cable := w.pair(MirrorConfig{})
		c := w.server("c", Limits{}, MirrorConfig{})
		w.join(a, c, 0)
		sub, items := a.watchTags(4, 10, both)
		deadband := ua.NewExtensionObject(&ua.DataChangeFilter{Trigger: ua.DataChangeTriggerStatusValue, DeadbandType: 1, DeadbandValue: 5})
		cable.reset() // One peer hears of each change, the other gets the whole.
		for _, req := range []ua.Request{
			&ua.ModifySubscriptionRequest{SubscriptionID: sub, RequestedPublishingInterval: 200, RequestedLifetimeCount: 90, Priority: 3},
			&ua.SetMonitoringModeRequest{SubscriptionID: sub, MonitoringMode: ua.MonitoringModeSampling, MonitoredItemIDs: items[1:2]},
			&ua.SetTriggeringRequest{SubscriptionID: sub, TriggeringItemID: items[0], LinksToAdd: items[1:3]},
			&ua.DeleteMonitoredItemsRequest{SubscriptionID: sub, MonitoredItemIDs: items[2:3]},
			&ua.ModifyMonitoredItemsRequest{SubscriptionID: sub, ItemsToModify: []*ua.MonitoredItemModifyRequest{
				{MonitoredItemID: items[3], RequestedParameters: &ua.MonitoringParameters{ClientHandle: 77, QueueSize: 3, SamplingInterval: 500, Filter: deadband}},
			}},
			&ua.SetPublishingModeRequest{SubscriptionIDs: []uint32{sub}},
		} {
			pass(10 * time.Millisecond)
			if status := a.afterTrip(req).Header().ServiceResult; status != ua.StatusOK {
				t.Fatalf("%T: %v", req, status)
			}
		}
		pass(10 * time.Millisecond)
		w.join(a, b, 0)
		original := a.definition(sub)
		for _, peer := range []*twin{b, c} {
			peer.other().transfer(false, sub)
			if got := peer.definition(sub); len(got.Items) != 3 || !reflect.DeepEqual(got, original) {
				t.Errorf("%s has %+v, want %+v", peer.name, got, original)
			}
		}
	})
}

func TestOnlyItsOwnerGetsAShadow(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, b, _ := w.pair(MirrorConfig{})
		a.monitor(a.subscribe().SubscriptionID, levelKey.NodeID(), 1) // It has no item of a source.
		sub, _ := a.watchTags(1, 10, both)
		a.publish()
		a.after(100 * time.Millisecond)
		a.publish()
		a.after(0)
		b.wantShadows(1)
		wantFault(t, b.call(&ua.RepublishRequest{SubscriptionID: sub, RetransmitSequenceNumber: 1}), ua.StatusBadSubscriptionIDInvalid)
		application, user := b.other(), b.other()
		b.v.sessions.find(application.auth).application = "urn:another"
		b.v.sessions.find(user.auth).bound.Store(&binding{ch: user.ch, identity: Identity{Name: "bob"}})
		for _, o := range []*other{application, user} {
			if status := o.transfer(false, sub)[0].StatusCode; status != ua.StatusBadUserAccessDenied {
				t.Errorf("a stranger: %v", status)
			}
		}
		a.publish()
		b.other().transfer(false, sub)
		if got := a.after(granularity); len(got) != 1 || lastWord(t, got[0].resp) != ua.StatusGoodSubscriptionTransferred {
			t.Errorf("the former session got %+v", got)
		}
		a.wantShadows(1)

		a.become("")
		a.watchTags(1, 10, both) // Nobody could transfer it.
		pass(time.Second)
		b.wantShadows(0)
	})
}

func TestShadowIDsCollideWithNothing(t *testing.T) {
	inTwins(t, func(t *testing.T, w *twins) {
		a, b, _ := w.pair(MirrorConfig{})
		b.v.engine.subscriptionIDs.origin, b.v.engine.itemIDs.origin = a.v.engine.subscriptionIDs.origin, a.v.engine.itemIDs.origin
		own := b.subscribe().SubscriptionID
		first, _ := a.watchTags(1, 1, both)
		second, items := a.watchTags(2, 1, both)
		pass(granularity)
		b.wantShadows(1)
		if next := b.subscribe().SubscriptionID; first != own || next == second || len(b.v.engine.registry.find(own).items) != 0 {
			t.Errorf("the ids are %d and %d, and at the peer %d and %d", first, second, own, next)
		}
		b.call(&ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{second}})
		for range 3 {
			if id := b.monitor(second, levelKey.NodeID(), 1).MonitoredItemID; id == 0 || slices.Contains(items, id) {
				t.Errorf("a new item has the id %d, beside %v", id, items)
			}
		}
	})
}

func TestShadowsEnd(t *testing.T) {
	const lifetime = 10*time.Second + beatInterval + shortPatience
	for name, c := range map[string]struct {
		do    func(w *twins, a, b *twin, c *cable, sub uint32)
		stays time.Duration
	}{
		"with the original": {do: func(_ *twins, a, _ *twin, _ *cable, sub uint32) {
			a.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
		}},
		"with one that ended unheard": {do: func(w *twins, a, b *twin, c *cable, sub uint32) {
			c.reset()
			pass(0)
			a.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
			w.join(a, b, 0)
		}},
		"after silence":    {stays: lifetime, do: func(_ *twins, _, _ *twin, c *cable, _ uint32) { c.silence() }},
		"after a shutdown": {stays: lifetime, do: func(_ *twins, a, _ *twin, _ *cable, _ uint32) { a.v.shutdown() }},
		"after it was shut": {stays: lifetime, do: func(_ *twins, a, _ *twin, _ *cable, _ uint32) {
			(&Server{services: a.v}).Shut(ua.StatusBadServerHalted)
		}},
		"after a restart too": {stays: lifetime, do: func(w *twins, _, b *twin, c *cable, _ uint32) {
			c.reset()
			w.join(w.server("a", Limits{}, MirrorConfig{}), b, 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inTwins(t, func(t *testing.T, w *twins) {
				a, b, cable := w.pair(MirrorConfig{})
				sub, _ := a.watchTags(1, 10, both)
				a.rover(t, sub).run(2 * lifetime)
				b.wantShadows(1)
				if c.do(w, a, b, cable, sub); c.stays > 0 {
					pass(c.stays - beatInterval - granularity)
					b.wantShadows(1)
					pass(beatInterval)
				}
				pass(2 * granularity)
				b.wantShadows(0)
			})
		})
	}
}

func TestShadowsAreLimitedAndGiveWay(t *testing.T) {
	for name, limits := range map[string]Limits{
		"MaxShadows": {MaxShadows: 1}, "MaxSubscriptions": {MaxSubscriptions: 1}, "MaxMonitoredItems": {MaxMonitoredItems: 3}, "MaxQueuedValues": {MaxQueuedValues: 30},
	} {
		t.Run(name, func(t *testing.T) {
			inTwins(t, func(t *testing.T, w *twins) {
				a, b := w.server("a", Limits{}, MirrorConfig{}), w.server("b", limits, MirrorConfig{})
				w.join(a, b, 0)
				first, _ := a.watchTags(2, 10, both)
				pass(granularity)
				second, _ := a.watchTags(2, 10, both)
				pass(granularity)
				b.wantShadows(1)
				own, _ := b.watchTags(2, 10, both)
				if s := b.v.engine.registry.find(own); len(s.items) != 2 || limits.MaxShadows == 0 && b.v.engine.queued.Load() != 20 {
					t.Errorf("a client of the server has %d items", len(s.items))
				}
				if limits.MaxShadows > 0 {
					return
				}
				b.wantShadows(0)
				b.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{own}})
				a.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{first}})
				pass(resendAfter)
				setAll(w.all, 1)
				a.rover(t, second).run(200 * time.Millisecond)
				b.wantShadows(1) // There is room again.
			})
		})
	}
}
