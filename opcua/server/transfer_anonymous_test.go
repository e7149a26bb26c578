package server

import (
	"testing"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/ua"
)

// TestTransferByAnonymousClients goes by Part 4 §5.14.7.1.
func TestTransferByAnonymousClients(t *testing.T) {
	s := serve(t)
	plain := []opcua.Option{opcua.ApplicationURI("urn:demo:client")}
	signed, encrypted := secured(ua.MessageSecurityModeSign), secured(ua.MessageSecurityModeSignAndEncrypt)
	renewed := clientOf(newIdentity(t, "urn:demo:client"), ua.MessageSecurityModeSign)
	stranger := clientOf(newIdentity(t, "urn:demo:stranger"), ua.MessageSecurityModeSign)
	for name, c := range map[string]struct {
		from, to []opcua.Option
		want     ua.StatusCode
	}{
		"in another secure mode":     {signed, encrypted, ua.StatusOK},
		"with a renewed certificate": {signed, renewed, ua.StatusOK},
		"to another application":     {signed, stranger, ua.StatusBadUserAccessDenied},
		"without security":           {plain, plain, ua.StatusBadUserAccessDenied},
		"out of security":            {signed, plain, ua.StatusBadUserAccessDenied},
		"into security":              {plain, signed, ua.StatusBadUserAccessDenied},
	} {
		sub := response[*ua.CreateSubscriptionResponse](t, s.connect(t, c.from...), &ua.CreateSubscriptionRequest{RequestedPublishingInterval: 60_000}).SubscriptionID
		got := response[*ua.TransferSubscriptionsResponse](t, s.connect(t, c.to...), &ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
		if status := got.Results[0].StatusCode; status != c.want {
			t.Errorf("%s: %v, want %v", name, status, c.want)
		}
	}
}
