package server

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/ua"
)

// TestRequestBeforeActivationClosesTheSession goes by Part 4 §5.7.3.1.
func TestRequestBeforeActivationClosesTheSession(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		for _, req := range []ua.Request{&ua.ReadRequest{}, &ua.PublishRequest{}} {
			auth := r.create(r.ch)
			wantFault(t, r.ask(r.ch, auth, req), ua.StatusBadSessionNotActivated)
			wantFault(t, r.ask(r.ch, auth, &ua.ActivateSessionRequest{}), ua.StatusBadSessionIDInvalid)
		}
	})
}

// TestMaxResponseMessageSize goes by Part 4 §5.7.2.2.
func TestMaxResponseMessageSize(t *testing.T) {
	s := serve(t)
	c := s.dial(t)
	auth := response[*ua.CreateSessionResponse](t, c, &ua.CreateSessionRequest{ClientDescription: sessionConfig().ClientDescription, MaxResponseMessageSize: 500}).AuthenticationToken
	var last ua.Response
	ask := func(req ua.Request) error {
		return c.SecureChannel().SendRequest(t.Context(), req, auth, func(resp ua.Response) error { last = resp; return nil })
	}
	must := func(req ua.Request) {
		t.Helper()
		if err := ask(req); err != nil {
			t.Fatalf("%T: %v", req, err)
		}
	}
	must(&ua.ActivateSessionRequest{ClientSignature: &ua.SignatureData{}, UserIdentityToken: ua.NewExtensionObject(&ua.AnonymousIdentityToken{PolicyID: "anonymous"}), UserTokenSignature: &ua.SignatureData{}})
	item := opcua.NewMonitoredItemCreateRequestWithDefaults(levelKey.NodeID(), ua.AttributeIDValue, 1)
	item.RequestedParameters.QueueSize = 100
	must(&ua.ReadRequest{NodesToRead: []*ua.ReadValueID{item.ItemToMonitor}})
	if err := ask(&ua.ReadRequest{NodesToRead: slices.Repeat([]*ua.ReadValueID{item.ItemToMonitor}, 100)}); !errors.Is(err, ua.StatusBadResponseTooLarge) {
		t.Errorf("a Read of a hundred values: %v", err)
	}
	must(&ua.CreateSubscriptionRequest{RequestedPublishingInterval: 10, RequestedLifetimeCount: 100_000, PublishingEnabled: true})
	must(&ua.CreateMonitoredItemsRequest{SubscriptionID: last.(*ua.CreateSubscriptionResponse).SubscriptionID, ItemsToCreate: []*ua.MonitoredItemCreateRequest{item}})
	for i := range int64(100) {
		s.demo.set(i)
	}
	if err := ask(&ua.PublishRequest{}); !errors.Is(err, ua.StatusBadResponseTooLarge) {
		t.Errorf("a Publish of a hundred values: %v", err)
	}
}

// TestUnknownHostNamesGetTheDefaultURL goes by Part 4 §5.5.2.2 and §5.5.4.2.
func TestUnknownHostNamesGetTheDefaultURL(t *testing.T) {
	s := serve(t)
	c := s.dial(t)
	unknown := strings.Replace(s.url, "127.0.0.1", "unknown.invalid", 1)
	if got := response[*ua.GetEndpointsResponse](t, c, &ua.GetEndpointsRequest{EndpointURL: unknown}).Endpoints[0].EndpointURL; got != s.url {
		t.Errorf("GetEndpoints gives %s, want %s", got, s.url)
	}
	if got := response[*ua.FindServersResponse](t, c, &ua.FindServersRequest{EndpointURL: unknown}).Servers[0].DiscoveryURLs[0]; got != s.url {
		t.Errorf("FindServers gives %s, want %s", got, s.url)
	}
}
