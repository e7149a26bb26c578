package endpoint

import (
	"context"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/server"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/redundancy"
	"quorate/testkit"
)

// The minimums of Standard 2017 UA Server.
const (
	leastSessions           = 50
	leastContinuationPoints = 5   // of a session
	leastSubscriptions      = 5   // of a session
	leastPublishRequests    = 10  // of a session
	leastItems              = 500 // of a subscription
	leastQueue              = 5   // of an item
)

// profiled is an endpoint with the default limits, and a session of its administrator.
type profiled struct {
	endpoint *Endpoint
	url      string
	fitness  *fitness
	applying bool
	ada      *gopcua.Client
}

func serveProfiled(t *testing.T) *profiled {
	g := newGroup(t, "m1", "m2")
	g.ask(
		&logv1.Command{Body: &logv1.Command_PutAdapter{PutAdapter: &logv1.PutAdapter{Adapter: "a", Settings: &quoratev1.AdapterSettings{HealthUrl: adapterHealthURL}}}},
		registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE, "d-1"), createPartitions("here", "p-1", "p-2"), beginMigration("p-1", "there"),
	)
	files := newStorage(t, "/recipes")
	files.put("recipes/a.txt")
	g.publish("WARM", serverNamed("m1", redundancy.Primary), serverNamed("m2", redundancy.Backup))
	p := &profiled{fitness: &fitness{}}
	p.fitness.move(healthyPrimary)
	list := filepath.Join(t.TempDir(), "list")
	if err := login.Add(list, server.RoleNames(), login.User{Name: "ada", Role: "administrator"}, []byte("lovelace")); err != nil {
		t.Fatal(err)
	}
	users, err := login.Open(list, login.Options{Roles: server.RoleNames()})
	if err != nil {
		t.Fatal(err)
	}
	e, cfg := serve(t, listen(t), "m1", g, p.fitness, files.configure, func(c *Config) {
		c.Users = users
		c.SetMaintenance = func(context.Context, server.Identity, *quoratev1.SetMaintenanceRequest) error { return nil }
	})
	p.endpoint, p.url = e, cfg.Endpoint
	endpoints, err := gopcua.GetEndpoints(within(t), p.url)
	if err != nil {
		t.Fatal(err)
	}
	// Some nodes are shown on encrypted channels only.
	secure := endpoints[slices.IndexFunc(endpoints, func(e *ua.EndpointDescription) bool { return e.SecurityPolicyURI == basic && e.SecurityMode == encrypt })]
	app := certificateOf(t, "urn:demo:client")
	p.ada = p.open(t, gopcua.Certificate(app.der), gopcua.PrivateKey(app.key),
		gopcua.AuthUsername("ada", "lovelace"), gopcua.SecurityFromEndpoint(secure, ua.UserTokenTypeUserName))
	return p
}

// open opens a session that sends no Publish request by itself.
func (p *profiled) open(t *testing.T, options ...gopcua.Option) *gopcua.Client {
	t.Helper()
	c, err := gopcua.NewClient(p.url, append(options, gopcua.AutoReconnect(false), gopcua.RequestTimeout(5*testkit.Patience))...)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Connect(within(t)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
		defer cancel()
		_ = c.Close(ctx)
	})
	return c
}

// flip changes ServiceLevel, and returns it.
func (p *profiled) flip(t *testing.T) any {
	in := healthyPrimary
	p.applying = !p.applying
	in.MidApply = p.applying
	p.fitness.move(in)
	return attributeOf(t, p.ada, id.Server_ServiceLevel, ua.AttributeIDValue).Value.Value()
}

// answerTo sends a request that must succeed, and whose handle must come back.
func answerTo[R ua.Response](t *testing.T, c *gopcua.Client, request ua.Request) (response R) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	if err := c.Send(ctx, request, func(r ua.Response) error { response, _ = r.(R); return nil }); err != nil {
		t.Fatalf("%T: %v", request, err)
	}
	if got, want := response.Header().RequestHandle, request.Header().RequestHandle; got != want {
		t.Fatalf("%T: the handle %d came back as %d", request, want, got)
	}
	return response
}

func checkDiscovery(t *testing.T, s *surveyed) {
	for uri, want := range map[string]int{uriOf("m1"): 1, "urn:demo:nobody": 0} {
		found := answerTo[*ua.FindServersResponse](t, s.ada, &ua.FindServersRequest{EndpointURL: s.url, ServerURIs: []string{uri}}).Servers
		if len(found) != want || want == 1 && (found[0].ApplicationURI != uri || !slices.Equal(found[0].DiscoveryURLs, []string{s.url})) {
			t.Errorf("FindServers of %s: %+v", uri, found)
		}
	}
	offers := len(s.endpoint.cfg.offers())
	for transport, want := range map[string]int{"Transport/uatcp-uasc-uabinary": offers, "Transport/https-uabinary": 0} {
		request := &ua.GetEndpointsRequest{EndpointURL: s.url, ProfileURIs: []string{profileRoot + transport}}
		if got := answerTo[*ua.GetEndpointsResponse](t, s.ada, request).Endpoints; len(got) != want {
			t.Errorf("%d endpoints of %s, want %d", len(got), transport, want)
		}
	}
}

// checkCertificate looks at the certificate that package pki makes in an empty folder, which is the
// one that serve gives to an endpoint (Part 6 §6.2.2).
func checkCertificate(t *testing.T, s *surveyed) {
	offer := answerTo[*ua.GetEndpointsResponse](t, s.ada, &ua.GetEndpointsRequest{EndpointURL: s.url}).Endpoints[0]
	c, err := x509.ParseCertificate(offer.ServerCertificate)
	if err != nil {
		t.Fatal(err)
	}
	const usage = x509.KeyUsageDigitalSignature | x509.KeyUsageContentCommitment | x509.KeyUsageKeyEncipherment | x509.KeyUsageDataEncipherment
	for what, holds := range map[string]bool{
		"signed by its key":     c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil,
		"valid now":             time.Now().After(c.NotBefore) && time.Now().Before(c.NotAfter),
		"of the ApplicationUri": len(c.URIs) == 1 && c.URIs[0].String() == offer.Server.ApplicationURI,
		"of the host":           c.VerifyHostname("127.0.0.1") == nil,
		"of an organisation":    c.Subject.CommonName != "" && len(c.Subject.Organization) > 0, //nolint:misspell // The field of pkix.Name.
		"for a server":          c.KeyUsage&usage == usage && slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth),
	} {
		if !holds {
			t.Errorf("the certificate is not %s", what)
		}
	}
}

// subscribeTo makes a subscription that lives long without Publish requests, and sends no
// keep-alive after its first cycle. The handles of its items are their indexes.
func subscribeTo(t *testing.T, c *gopcua.Client, queue uint32, items []*ua.ReadValueID) (subscription uint32, ids []uint32) {
	t.Helper()
	subscription = answerTo[*ua.CreateSubscriptionResponse](t, c, &ua.CreateSubscriptionRequest{
		RequestedPublishingInterval: 100, RequestedMaxKeepAliveCount: 10_000, RequestedLifetimeCount: 30_000, PublishingEnabled: true,
	}).SubscriptionID
	create := &ua.CreateMonitoredItemsRequest{SubscriptionID: subscription, TimestampsToReturn: ua.TimestampsToReturnNeither}
	for i, item := range items {
		create.ItemsToCreate = append(create.ItemsToCreate, &ua.MonitoredItemCreateRequest{
			ItemToMonitor: item, MonitoringMode: ua.MonitoringModeReporting,
			RequestedParameters: &ua.MonitoringParameters{ClientHandle: uint32(i), QueueSize: queue, DiscardOldest: true},
		})
	}
	for _, r := range answerTo[*ua.CreateMonitoredItemsResponse](t, c, create).Results {
		if r.StatusCode != ua.StatusOK || r.RevisedQueueSize != queue {
			t.Fatalf("an item with a queue of %d: %+v", queue, r)
		}
		ids = append(ids, r.MonitoredItemID)
	}
	return subscription, ids
}

func valueItem(node uint32, indexRange string) *ua.ReadValueID {
	return &ua.ReadValueID{NodeID: standard(node).NodeID(), AttributeID: ua.AttributeIDValue, IndexRange: indexRange, DataEncoding: &ua.QualifiedName{}}
}

// published gives the values of the next message, by the handles of their items.
func published(t *testing.T, c *gopcua.Client) map[uint32][]any {
	t.Helper()
	got := map[uint32][]any{}
	for _, data := range answerTo[*ua.PublishResponse](t, c, &ua.PublishRequest{}).NotificationMessage.NotificationData {
		for _, n := range data.Value.(*ua.DataChangeNotification).MonitoredItems {
			got[n.ClientHandle] = append(got[n.ClientHandle], n.Value.Value.Value())
		}
	}
	return got
}

func checkValueChanges(t *testing.T, s *surveyed) {
	c := s.open(t)
	items := []*ua.ReadValueID{valueItem(id.Server_ServiceLevel, ""), valueItem(id.Server_NamespaceArray, "2")}
	part := []string{StateNamespace}
	if got := answerTo[*ua.ReadResponse](t, c, &ua.ReadRequest{NodesToRead: items}).Results[1]; !cmp.Equal(got.Value.Value(), part) {
		t.Errorf("a part is read as %+v", got)
	}
	subscription, ids := subscribeTo(t, c, 1, items)
	expect := func(when string, want map[uint32][]any) {
		if diff := cmp.Diff(want, published(t, c)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
	}
	call := func(method uint32) *ua.CallMethodResult {
		return answerTo[*ua.CallResponse](t, c, &ua.CallRequest{MethodsToCall: []*ua.CallMethodRequest{{
			ObjectID: standard(id.Server).NodeID(), MethodID: standard(method).NodeID(), InputArguments: []*ua.Variant{ua.MustVariant(subscription)},
		}}}).Results[0]
	}
	expect("a queue of 1", map[uint32][]any{0: {s.flip(t)}, 1: {part}})
	level := s.flip(t)
	expect("a change", map[uint32][]any{0: {level}})
	if r := call(id.Server_ResendData); r.StatusCode != ua.StatusOK {
		t.Fatalf("ResendData: %v", r.StatusCode)
	}
	expect("after ResendData", map[uint32][]any{0: {level}, 1: {part}})
	answerTo[*ua.DeleteMonitoredItemsResponse](t, c, &ua.DeleteMonitoredItemsRequest{SubscriptionID: subscription, MonitoredItemIDs: ids[:1]})
	if r := call(id.Server_GetMonitoredItems); len(r.OutputArguments) != 2 ||
		!cmp.Equal(r.OutputArguments[0].Value(), ids[1:]) || !cmp.Equal(r.OutputArguments[1].Value(), []uint32{1}) {
		t.Errorf("GetMonitoredItems: %+v", r)
	}
	answerTo[*ua.DeleteSubscriptionsResponse](t, c, &ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{subscription}})
	if r := call(id.Server_GetMonitoredItems); r.StatusCode != ua.StatusBadSubscriptionIDInvalid {
		t.Errorf("GetMonitoredItems of a deleted subscription: %v", r.StatusCode)
	}
}

// checkCapacity reaches all minimums at one time, in every session and every subscription.
func checkCapacity(t *testing.T, s *surveyed) {
	items := slices.Repeat([]*ua.ReadValueID{valueItem(id.Server_ServerCapabilities_MaxSessions, "")}, leastItems)
	items[0] = valueItem(id.Server_ServiceLevel, "")
	browse := &ua.BrowseDescription{NodeID: standard(id.Server).NodeID(), ReferenceTypeID: standard(id.References).NodeID(), IncludeSubtypes: true}
	var clients []*gopcua.Client
	points := make([][][]byte, leastSessions)
	for i := range leastSessions {
		c := s.open(t)
		clients = append(clients, c)
		for range leastSubscriptions {
			subscribeTo(t, c, leastQueue, items)
		}
		for range leastContinuationPoints {
			page := answerTo[*ua.BrowseResponse](t, c, &ua.BrowseRequest{
				View: &ua.ViewDescription{ViewID: ua.NewTwoByteNodeID(0)}, RequestedMaxReferencesPerNode: 1, NodesToBrowse: []*ua.BrowseDescription{browse},
			})
			points[i] = append(points[i], page.Results[0].ContinuationPoint)
		}
	}
	var levels []any
	for range leastQueue {
		levels = append(levels, s.flip(t))
	}
	for i, c := range clients {
		for range leastSubscriptions {
			if got := published(t, c); len(got) != leastItems || !slices.Equal(got[0], levels) {
				t.Fatalf("session %d: values of %d items, and the levels %v, want %v", i, len(got), got[0], levels)
			}
		}
		for _, r := range answerTo[*ua.BrowseNextResponse](t, c, &ua.BrowseNextRequest{ContinuationPoints: points[i]}).Results {
			if r.StatusCode != ua.StatusOK || len(r.References) != 1 {
				t.Fatalf("session %d: BrowseNext: %+v", i, r)
			}
		}
	}
	s.checkPublishRequests(t, clients)
}

// checkPublishRequests has the requests of all sessions wait, and then each carry a change.
func (p *profiled) checkPublishRequests(t *testing.T, clients []*gopcua.Client) {
	var waiting sync.WaitGroup
	defer waiting.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	answers := make(chan error, len(clients)*leastPublishRequests)
	for _, c := range clients {
		for range leastPublishRequests {
			waiting.Go(func() {
				answers <- c.Send(ctx, &ua.PublishRequest{}, func(r ua.Response) error {
					if m, ok := r.(*ua.PublishResponse); !ok || len(m.NotificationMessage.NotificationData) != 1 {
						return fmt.Errorf("no change in %+v", r)
					}
					return nil
				})
			})
		}
	}
	testkit.Eventually(t, "all Publish requests wait", func() bool {
		sessions := attributeOf(t, p.ada, id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionDiagnosticsArray, ua.AttributeIDValue)
		full := 0
		for _, o := range sessions.Value.Value().([]*ua.ExtensionObject) {
			if o.Value.(*ua.SessionDiagnosticsDataType).CurrentPublishRequestsInQueue == leastPublishRequests {
				full++
			}
		}
		return full == len(clients)
	})
	for range leastPublishRequests / leastSubscriptions {
		p.flip(t)
		for range len(clients) * leastSubscriptions {
			if err := <-answers; err != nil {
				t.Fatal(err)
			}
		}
	}
}
