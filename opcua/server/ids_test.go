package server

import (
	"math"
	"testing"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/ua"
)

// response sends a request by a third-party client, and returns what answers it.
func response[R ua.Response](t *testing.T, c *opcua.Client, req ua.Request) (got R) {
	t.Helper()
	if err := c.Send(t.Context(), req, func(resp ua.Response) error { got = resp.(R); return nil }); err != nil {
		t.Fatalf("%T: %v", req, err)
	}
	return got
}

// TestIDsOfAnotherProcessNameNothing has a client come to a second server with the ids of the first,
// after another client of the same application has done there what it did before.
func TestIDsOfAnotherProcessNameNothing(t *testing.T) {
	type kept struct {
		session, sub, item uint32
		point              []byte
	}
	work := func(s *served) (c *opcua.Client, k kept) {
		c = s.connect(t, secured(ua.MessageSecurityModeSign)...)
		k.session = s.services.sessions.all()[0].id.IntID()
		k.sub = response[*ua.CreateSubscriptionResponse](t, c, &ua.CreateSubscriptionRequest{RequestedPublishingInterval: 60_000}).SubscriptionID
		k.item = response[*ua.CreateMonitoredItemsResponse](t, c, &ua.CreateMonitoredItemsRequest{SubscriptionID: k.sub, ItemsToCreate: []*ua.MonitoredItemCreateRequest{
			opcua.NewMonitoredItemCreateRequestWithDefaults(levelKey.NodeID(), ua.AttributeIDValue, 1),
		}}).Results[0].MonitoredItemID
		k.point = response[*ua.BrowseResponse](t, c, &ua.BrowseRequest{
			View: &ua.ViewDescription{ViewID: ua.NewTwoByteNodeID(0)}, RequestedMaxReferencesPerNode: 1, NodesToBrowse: []*ua.BrowseDescription{folder()},
		}).Results[0].ContinuationPoint
		return c, k
	}
	_, old := work(serve(t))
	second := serve(t)
	neighbour, now := work(second)
	if old.session == now.session {
		t.Errorf("both have session %d", now.session)
	}
	if got := response[*ua.BrowseNextResponse](t, neighbour, &ua.BrowseNextRequest{ContinuationPoints: [][]byte{old.point}}).Results[0].StatusCode; got != ua.StatusBadContinuationPointInvalid {
		t.Errorf("the old continuation point: %v", got)
	}
	if got := response[*ua.DeleteMonitoredItemsResponse](t, neighbour, &ua.DeleteMonitoredItemsRequest{SubscriptionID: now.sub, MonitoredItemIDs: []uint32{old.item}}).Results[0]; got != ua.StatusBadMonitoredItemIDInvalid {
		t.Errorf("the old item: %v", got)
	}
	back := second.connect(t, secured(ua.MessageSecurityModeSign)...)
	if got := response[*ua.TransferSubscriptionsResponse](t, back, &ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{old.sub}}).Results[0].StatusCode; got != ua.StatusBadSubscriptionIDInvalid {
		t.Errorf("the old subscription: %v", got)
	}
}

func TestIDsGoRoundWithoutZero(t *testing.T) {
	s := idSource{origin: math.MaxUint32 - 1}
	if a, b := s.next(), s.next(); a != math.MaxUint32 || b != 1 {
		t.Errorf("%d, then %d", a, b)
	}
}
