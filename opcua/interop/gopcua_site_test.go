package interop

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/testkit"
)

// open connects gopcua as an anonymous user of an application, with security.
func (s *site) open(t *testing.T, application identity) *opcua.Client {
	t.Helper()
	return gopcuaConnect(s.ctx, t, s.server.OPCUA, gopcuaSecure(s.ctx, t, s.server.OPCUA, application)...)
}

// subscribe makes a subscription that outlives the test without a Publish request.
func (s *site) subscribe(t *testing.T, c *opcua.Client) uint32 {
	t.Helper()
	return mustCall[*ua.CreateSubscriptionResponse](s.ctx, t, c, &ua.CreateSubscriptionRequest{
		RequestedPublishingInterval: float64(flowInterval.Milliseconds()), RequestedLifetimeCount: 60_000, RequestedMaxKeepAliveCount: 20, PublishingEnabled: true,
	}).SubscriptionID
}

func (s *site) wantTransfer(t *testing.T, to *opcua.Client, sub uint32, want ua.StatusCode) {
	t.Helper()
	r := mustCall[*ua.TransferSubscriptionsResponse](s.ctx, t, to, &ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
	wantStatus(t, []ua.StatusCode{r.Results[0].StatusCode}, want)
}

func (s *site) wantRead(t *testing.T, c *opcua.Client, node uint32, want ua.StatusCode) {
	t.Helper()
	r := mustCall[*ua.ReadResponse](s.ctx, t, c, &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{valueOf(node)}})
	wantStatus(t, []ua.StatusCode{r.Results[0].Status}, want)
}

// structures are those of an array.
func structures[S any](value any) (all []S) {
	for _, o := range value.([]*ua.ExtensionObject) {
		all = append(all, o.Value.(S))
	}
	return all
}

// notified sends a Publish request, and returns the values of an item in its answer.
func (s *site) notified(c *opcua.Client, handle uint32) (values []any, err error) {
	r, err := call[*ua.PublishResponse](s.ctx, c, &ua.PublishRequest{})
	if err != nil {
		return nil, err
	}
	for _, data := range r.NotificationMessage.NotificationData {
		if change, ok := data.Value.(*ua.DataChangeNotification); ok {
			for _, item := range change.MonitoredItems {
				if item.ClientHandle == handle {
					values = append(values, item.Value.Value.Value())
				}
			}
		}
	}
	return values, nil
}

// sample makes an item, and returns its revised interval.
func (s *site) sample(t *testing.T, c *opcua.Client, sub, node, handle uint32, interval time.Duration) time.Duration {
	t.Helper()
	item := opcua.NewMonitoredItemCreateRequestWithDefaults(serverNode(node), ua.AttributeIDValue, handle)
	item.RequestedParameters.SamplingInterval = float64(interval.Milliseconds())
	r := mustCall[*ua.CreateMonitoredItemsResponse](s.ctx, t, c, &ua.CreateMonitoredItemsRequest{SubscriptionID: sub, ItemsToCreate: []*ua.MonitoredItemCreateRequest{item}}).Results[0]
	revised := time.Duration(r.RevisedSamplingInterval) * time.Millisecond
	if r.StatusCode != ua.StatusOK || revised < interval {
		t.Fatalf("%v, and %v is revised to %v", r.StatusCode, interval, revised)
	}
	return revised
}

func (s *site) transfer(t *testing.T) {
	sub := s.subscribe(t, s.open(t, s.known[gopcua]))
	s.wantTransfer(t, s.open(t, s.known[nodeOPCUA]), sub, ua.StatusBadUserAccessDenied)
	s.wantTransfer(t, s.open(t, s.renewed[gopcua]), sub, ua.StatusOK)
}

func (s *site) transferPlain(t *testing.T) {
	sub := s.subscribe(t, gopcuaConnect(s.ctx, t, s.server.OPCUA))
	s.wantTransfer(t, gopcuaConnect(s.ctx, t, s.server.OPCUA), sub, ua.StatusBadUserAccessDenied)
}

func (s *site) redundancy(t *testing.T) {
	c := gopcuaConnect(s.ctx, t, s.server.OPCUA)
	var ids []string
	for _, server := range structures[*ua.RedundantServerDataType](readValue(s.ctx, t, c, id.Server_ServerRedundancy_RedundantServerArray)) {
		ids = append(ids, server.ServerID)
	}
	if uris := readValue(s.ctx, t, c, id.Server_ServerRedundancy_ServerURIArray).([]string); len(ids) != 2 || !slices.Equal(ids, uris) {
		t.Errorf("the ids of %q are %q", uris, ids)
	}
	s.wantRead(t, c, id.Server_ServerRedundancy_CurrentServerID, ua.StatusBadNodeIDUnknown)
	types, err := gopcuaConnect(s.ctx, t, s.witness.OPCUA).Node(serverNode(id.Server_ServerRedundancy)).
		ReferencedNodes(s.ctx, id.HasTypeDefinition, ua.BrowseDirectionForward, ua.NodeClassAll, false)
	if err != nil || len(types) != 1 || types[0].ID.IntID() != id.ServerRedundancyType {
		t.Errorf("the witness has the types %v, %v", types, err)
	}
}

func (s *site) sampling(t *testing.T) {
	c := gopcuaConnect(s.ctx, t, s.server.OPCUA)
	sub, began := s.subscribe(t, c), time.Now()
	revised := s.sample(t, c, sub, id.Server_ServerStatus_CurrentTime, 1, sampleInterval)
	s.sample(t, c, sub, id.Server_ServiceLevel, 2, sampleInterval)
	for seen := 0; seen < samples; {
		s.sample(t, c, sub, id.Server_ServerStatus_CurrentTime, 3, sampleInterval)
		values, err := s.notified(c, 1)
		if err != nil {
			t.Fatal(err)
		}
		seen += len(values)
	}
	if took := time.Since(began); took < (samples-1)*revised {
		t.Errorf("%d values in %v, at an interval of %v", samples, took, revised)
	}
}

func (s *site) diagnostics(t *testing.T) {
	anonymous, c := s.open(t, s.known[gopcua]), s.administer(t)
	sub := s.subscribe(t, c)
	testkit.Eventually(t, "the diagnostics show the session and its subscription", func() bool {
		summary := readValue(s.ctx, t, anonymous, id.Server_ServerDiagnostics_ServerDiagnosticsSummary).(*ua.ExtensionObject).Value.(*ua.ServerDiagnosticsSummaryDataType)
		subs := structures[*ua.SubscriptionDiagnosticsDataType](readValue(s.ctx, t, c, id.Server_ServerDiagnostics_SubscriptionDiagnosticsArray))
		sessions := structures[*ua.SessionDiagnosticsDataType](readValue(s.ctx, t, c, id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionDiagnosticsArray))
		i := slices.IndexFunc(subs, func(d *ua.SubscriptionDiagnosticsDataType) bool { return d.SubscriptionID == sub })
		return summary.CurrentSubscriptionCount > 0 && i >= 0 && slices.ContainsFunc(sessions, func(d *ua.SessionDiagnosticsDataType) bool {
			return d.SessionID.Equal(subs[i].SessionID) && d.ClientDescription.ApplicationURI == gopcuaURI && d.CurrentSubscriptionsCount == 1
		})
	})
	s.wantRead(t, anonymous, id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionDiagnosticsArray, ua.StatusBadUserAccessDenied)
}

// created makes a session that is not activated, and returns how to activate it and to read in it.
func (s *site) created(t *testing.T, maxResponse uint32) (activate func() error, read func(count int) error) {
	c := gopcuaConnect(s.ctx, t, s.server.OPCUA)
	r := mustCall[*ua.CreateSessionResponse](s.ctx, t, c, &ua.CreateSessionRequest{
		ClientDescription: &ua.ApplicationDescription{ApplicationName: &ua.LocalizedText{}}, RequestedSessionTimeout: 60_000, MaxResponseMessageSize: maxResponse,
	})
	send := func(req ua.Request) error {
		return c.SecureChannel().SendRequest(s.ctx, req, r.AuthenticationToken, func(ua.Response) error { return nil })
	}
	activate = func() error {
		return send(&ua.ActivateSessionRequest{ClientSignature: &ua.SignatureData{}, UserTokenSignature: &ua.SignatureData{}, UserIdentityToken: ua.NewExtensionObject(nil)})
	}
	return activate, func(count int) error {
		return send(&ua.ReadRequest{NodesToRead: slices.Repeat([]*ua.ReadValueID{valueOf(id.Server_ServerStatus_CurrentTime)}, count)})
	}
}

func (s *site) early(t *testing.T) {
	activate, read := s.created(t, 0)
	if err := read(1); !errors.Is(err, ua.StatusBadSessionNotActivated) {
		t.Errorf("Read: %v", err)
	}
	if err := activate(); !errors.Is(err, ua.StatusBadSessionIDInvalid) {
		t.Errorf("ActivateSession: %v", err)
	}
}

func (s *site) responseSize(t *testing.T) {
	activate, read := s.created(t, 500)
	if err := errors.Join(activate(), read(1)); err != nil {
		t.Fatal(err)
	}
	if err := read(100); !errors.Is(err, ua.StatusBadResponseTooLarge) {
		t.Errorf("a Read of 100 values: %v", err)
	}
}

func (s *site) unknownHost(t *testing.T) {
	r := mustCall[*ua.GetEndpointsResponse](s.ctx, t, gopcuaConnect(s.ctx, t, s.server.OPCUA), &ua.GetEndpointsRequest{EndpointURL: "opc.tcp://unknown.invalid:1"})
	if got := r.Endpoints[0].EndpointURL; got != s.server.OPCUA {
		t.Errorf("GetEndpoints gives %s, want %s", got, s.server.OPCUA)
	}
}

// beforeStop subscribes to ServiceLevel. The check that it returns wants to be notified of level 1.
func (s *site) beforeStop(t *testing.T) (sub uint32, fallen func(*testing.T)) {
	c := gopcuaDial(s.ctx, t, s.server.OPCUA, gopcuaSecure(s.ctx, t, s.server.OPCUA, s.known[gopcua])...)
	t.Cleanup(func() { _ = c.Close(s.ctx) }) // Its connection is cut by then.
	sub = s.subscribe(t, c)
	s.sample(t, c, sub, id.Server_ServiceLevel, 1, 0)
	await := func(holds func(level any) bool) error {
		for {
			if levels, err := s.notified(c, 1); err != nil || slices.ContainsFunc(levels, holds) {
				return err
			}
		}
	}
	if err := await(func(level any) bool { return level.(byte) > 1 }); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- await(func(level any) bool { return level == byte(1) }) }()
	return sub, func(t *testing.T) {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}

func (s *site) restarted(t *testing.T, old uint32) {
	others := s.open(t, s.known[gopcua])
	for range newcomers {
		s.subscribe(t, others)
	}
	s.wantTransfer(t, s.open(t, s.known[gopcua]), old, ua.StatusBadSubscriptionIDInvalid)
}
