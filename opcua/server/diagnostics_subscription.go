package server

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gopcua/opcua/ua"
)

// subscriptionRecord is what a subscription counts for its diagnostics (Part 5 §12.15).
type subscriptionRecord struct {
	// Under the lock of the owner.
	modified, enabled, disabled         uint32
	republishRequests, republished      uint32
	transferRequests, toOther, toSame   uint32
	published, values, events, wereLate uint32
	discarded                           uint32

	lostValues, lostEvents uint32 // under queueMu
}

func (r *subscriptionRecord) switched(on bool) {
	if on {
		r.enabled++
	} else {
		r.disabled++
	}
}

func (r *subscriptionRecord) transferred(from, to *session) {
	if from.application == to.application {
		r.toSame++
	} else {
		r.toOther++
	}
}

// all returns all subscriptions, by their ids.
func (r *registry) all() []*subscription {
	r.mu.Lock()
	list := slices.Collect(maps.Values(r.subs))
	r.mu.Unlock()
	slices.SortFunc(list, func(a, b *subscription) int { return cmp.Compare(a.id, b.id) })
	return list
}

// diagnose describes the subscription, or gives nil if it has ended or is a shadow. One that has
// outlived its session has a null SessionId.
func (s *subscription) diagnose() *ua.SubscriptionDiagnosticsDataType {
	p := s.lock()
	defer p.mu.Unlock()
	if s.ended || s.isShadow() {
		return nil
	}
	r := &s.record
	d := &ua.SubscriptionDiagnosticsDataType{
		SessionID: p.session.id, SubscriptionID: s.id, Priority: s.priority, PublishingEnabled: s.enabled,
		PublishingInterval: milliseconds(s.interval), MaxNotificationsPerPublish: uint32(s.limit),
		MaxKeepAliveCount: s.keepAlive, CurrentKeepAliveCount: s.keepAlive - s.keepAliveLeft,
		MaxLifetimeCount: s.lifetime, CurrentLifetimeCount: s.lifetime - s.lifetimeLeft,
		ModifyCount: r.modified, EnableCount: r.enabled, DisableCount: r.disabled,
		RepublishRequestCount: r.republishRequests, RepublishMessageRequestCount: r.republishRequests, RepublishMessageCount: r.republished,
		TransferRequestCount: r.transferRequests, TransferredToAltClientCount: r.toOther, TransferredToSameClientCount: r.toSame,
		PublishRequestCount: r.published, LatePublishRequestCount: r.wereLate,
		DataChangeNotificationsCount: r.values, EventNotificationsCount: r.events, NotificationsCount: r.values + r.events,
		UnacknowledgedMessageCount: uint32(len(s.sent)), DiscardedMessageCount: r.discarded,
		MonitoredItemCount: uint32(len(s.items)), NextSequenceNumber: s.sequence,
	}
	if p.closed {
		d.SessionID = ua.NewTwoByteNodeID(0)
	}
	for _, it := range s.items {
		if it.mode == ua.MonitoringModeDisabled { // Who changes it holds the owner's lock too.
			d.DisabledMonitoredItemCount++
		}
	}
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	d.MonitoringQueueOverflowCount, d.EventQueueOverFlowCount = r.lostValues, r.lostEvents
	return d
}
