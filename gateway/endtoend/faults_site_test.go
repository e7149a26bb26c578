package endtoend

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"github.com/gopcua/opcua/uacp"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/devgroup"
	"quorate/gateway/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// faultSite is two members in front of one node-opcua server, which they know twice: as the source
// plc, and as spare, whose values stay usable while it is lost.
type faultSite struct {
	root       *testing.T
	url        string // of a member
	options    testbed.Options
	source     *testbed.Source
	plc, spare uint16 // the indexes of testbed.Namespace
}

func openFaultSite(t *testing.T) *faultSite {
	testbed.Need(t)
	binary, err := devgroup.Built()
	if err != nil {
		t.Fatal(err)
	}
	base, log := testkit.Ports(t), &devgroup.Output{}
	s := &faultSite{root: t, options: testbed.Options{Port: base + 9, Data: t.TempDir(), Counters: 2, User: "gateway", Password: "right"}}
	s.source = testbed.Run(t, s.options)
	group, err := devgroup.Serve(t.Context(), devgroup.Options{
		Binary: binary, Data: t.TempDir(), BasePort: base, Log: log, Environment: []string{
			"PLC_PASSWORD=right", "QUORATE_OPCUA_LIMITS_QUEUE_BYTES=33554432",
			"QUORATE_OPCUA_LIMITS_MESSAGE_SIZE=16777216", // gopcua takes our limit of requests for its own of responses.
		},
	}, 3, func(string) map[string]any {
		return map[string]any{"gateway": map[string]any{"secrets": []any{
			map[string]any{"name": "plc", "variable": "PLC_PASSWORD", "hosts": []string{fmt.Sprint("127.0.0.1:", s.options.Port)}},
		}}}
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}
	t.Cleanup(func() {
		if err := group.Stop(); err != nil || t.Failed() {
			t.Errorf("%v\n%s", err, log)
		}
	})
	s.url = group.Members[0].OPCUA
	s.publish(t, group)
	c := s.connect(t)
	testkit.Eventually(t, "the member has the namespaces of both sources", func() bool {
		uris, _ := c.NamespaceArray(t.Context())
		plc, spare := slices.Index(uris, testbed.Namespace), slices.Index(uris, "urn:quorate:source:spare:"+testbed.Namespace)
		if spare < 0 { // Whichever source was reached first has the URI as it is.
			plc, spare = slices.Index(uris, "urn:quorate:source:plc:"+testbed.Namespace), plc
		}
		s.plc, s.spare = uint16(plc), uint16(spare)
		return plc > 0 && spare > 0
	})
	s.awaitSource(t, c)
	return s
}

func (s *faultSite) publish(t *testing.T, group *devgroup.Group) {
	set := &quoratev1.RedundantSet{Id: "line", Mode: "HOT"}
	for name, whenLost := range map[string]string{"plc": "bad", "spare": "lastUsable"} {
		set.Sources = append(set.Sources, &quoratev1.Source{
			Id: name, Urls: []string{s.source.URL}, Policy: "Basic256Sha256", User: "gateway", PasswordSecret: "plc", WhenLost: whenLost,
			AllowMismatch: true,                            // node-opcua's certificate names the machine.
			Timeout:       durationpb.New(8 * time.Second), // A busy machine is no loss.
		})
	}
	for i, role := range []string{"Primary", "Backup"} {
		m := group.Members[i]
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: m.ID, Role: role, ApplicationUri: "urn:quorate:demo:" + m.ID, EndpointUrl: m.OPCUA, HealthUrl: "http://" + m.HTTP + "/healthz",
		})
	}
	conn, err := devgroup.Dial(group.Members[0])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := quoratev1.NewTopologyServiceClient(conn).PublishTopology(t.Context(), &quoratev1.PublishTopologyRequest{
		RequestId: "faults", ExpectedGeneration: new(uint64), Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}},
	}); err != nil {
		t.Fatal(err)
	}
}

func (s *faultSite) tag(name string) *ua.NodeID { return ua.NewStringNodeID(s.plc, name) }

func (s *faultSite) do(t *testing.T, command ...any) {
	t.Helper()
	if err := s.source.Do(nil, command...); err != nil {
		t.Fatal(err)
	}
}

func (s *faultSite) awaitSource(t *testing.T, c *faultClient) {
	t.Helper()
	testkit.Eventually(t, "both sources are reached", func() bool {
		return c.read(s.tag("Counter1")).Status == ua.StatusOK && c.read(ua.NewStringNodeID(s.spare, "Counter1")).Status == ua.StatusOK
	})
}

// faultClient is gopcua's client with one subscription. It never reconnects, so that a connection
// which the member ends is noticed.
type faultClient struct {
	*opcua.Client
	t   *testing.T
	sub uint32

	mu    sync.Mutex
	items []*faultItem
}

// faultItem is a monitored item, with what it got and nobody has taken yet.
type faultItem struct {
	c      *faultClient
	node   *ua.NodeID
	status ua.StatusCode
	values []*ua.DataValue
	events [][]*ua.Variant
}

func (s *faultSite) connect(t *testing.T, options ...opcua.Option) *faultClient {
	t.Helper()
	client, err := opcua.NewClient(s.url, append(options, opcua.AutoReconnect(false), opcua.RequestTimeout(time.Minute))...)
	if err == nil {
		err = client.Connect(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	c := &faultClient{Client: client, t: t}
	t.Cleanup(func() { _ = client.Close(context.Background()) })
	made, err := sendBy[*ua.CreateSubscriptionResponse](c, &ua.CreateSubscriptionRequest{
		RequestedPublishingInterval: 50, RequestedMaxKeepAliveCount: 10, RequestedLifetimeCount: 10_000, PublishingEnabled: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	c.sub = made.SubscriptionID
	var publishing sync.WaitGroup
	t.Cleanup(publishing.Wait)
	publishing.Go(c.publish)
	return c
}

func sendBy[R ua.Response](c *faultClient, request ua.Request) (response R, err error) {
	err = c.Send(c.t.Context(), request, func(r ua.Response) error {
		var ok bool
		if response, ok = r.(R); !ok {
			return r.Header().ServiceResult
		}
		return nil
	})
	return response, err
}

// publish takes messages until the test ends. gopcua's own loop would hide those that fail.
func (c *faultClient) publish() {
	for acks := []*ua.SubscriptionAcknowledgement{}; ; {
		r, err := sendBy[*ua.PublishResponse](c, &ua.PublishRequest{SubscriptionAcknowledgements: acks})
		if c.t.Context().Err() != nil {
			return
		}
		if err != nil {
			c.t.Error("Publish: ", err)
			return
		}
		acks = []*ua.SubscriptionAcknowledgement{}
		for _, data := range r.NotificationMessage.NotificationData {
			acks = []*ua.SubscriptionAcknowledgement{{SubscriptionID: c.sub, SequenceNumber: r.NotificationMessage.SequenceNumber}}
			c.take(data.Value)
		}
	}
}

// taking limits the size of responses. gopcua's own option would do that for all clients.
func taking(bytes uint32) opcua.Option {
	dialer, limits := opcua.DefaultDialer(), *uacp.DefaultClientACK
	limits.MaxMessageSize, dialer.ClientACK = bytes, &limits
	return opcua.Dialer(dialer)
}

func (c *faultClient) take(notification any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch n := notification.(type) {
	case *ua.DataChangeNotification:
		for _, v := range n.MonitoredItems {
			c.items[v.ClientHandle].values = append(c.items[v.ClientHandle].values, v.Value)
		}
	case *ua.EventNotificationList:
		for _, e := range n.Events {
			c.items[e.ClientHandle].events = append(c.items[e.ClientHandle].events, e.EventFields)
		}
	}
}

func (c *faultClient) read(node *ua.NodeID) *ua.DataValue {
	c.t.Helper()
	r, err := c.Read(c.t.Context(), &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: node}}})
	if err != nil {
		c.t.Fatal(err)
	}
	return r.Results[0]
}

func (c *faultClient) monitor(node *ua.NodeID, change ...func(*ua.MonitoredItemCreateRequest)) *faultItem {
	c.t.Helper()
	c.mu.Lock()
	item, request := &faultItem{c: c, node: node}, opcua.NewMonitoredItemCreateRequestWithDefaults(node, ua.AttributeIDValue, uint32(len(c.items)))
	c.items = append(c.items, item)
	c.mu.Unlock()
	request.RequestedParameters.QueueSize = 1000
	for _, fn := range change {
		fn(request)
	}
	r, err := sendBy[*ua.CreateMonitoredItemsResponse](c, &ua.CreateMonitoredItemsRequest{
		SubscriptionID: c.sub, TimestampsToReturn: ua.TimestampsToReturnBoth, ItemsToCreate: []*ua.MonitoredItemCreateRequest{request},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	item.status = r.Results[0].StatusCode
	return item
}

// messagesOf makes an item one of the messages of events, and of those of a type only unless it is nil.
func messagesOf(eventType *ua.NodeID) func(*ua.MonitoredItemCreateRequest) {
	filter := &ua.EventFilter{WhereClause: &ua.ContentFilter{}, SelectClauses: []*ua.SimpleAttributeOperand{
		{TypeDefinitionID: ua.NewNumericNodeID(0, id.BaseEventType), AttributeID: ua.AttributeIDValue, BrowsePath: []*ua.QualifiedName{{Name: "Message"}}},
	}}
	if eventType != nil {
		filter.WhereClause.Elements = []*ua.ContentFilterElement{{
			FilterOperator: ua.FilterOperatorOfType, FilterOperands: []*ua.ExtensionObject{ua.NewExtensionObject(&ua.LiteralOperand{Value: ua.MustVariant(eventType)})},
		}}
	}
	return func(r *ua.MonitoredItemCreateRequest) {
		r.ItemToMonitor.AttributeID, r.RequestedParameters.Filter = ua.AttributeIDEventNotifier, ua.NewExtensionObject(filter)
	}
}

// next takes the next value.
func (i *faultItem) next() (dv *ua.DataValue) {
	i.c.t.Helper()
	testkit.Eventually(i.c.t, fmt.Sprint("a value comes of ", i.node, ", whose item was made with ", i.status), func() bool {
		i.c.mu.Lock()
		defer i.c.mu.Unlock()
		if len(i.values) > 0 {
			dv, i.values = i.values[0], i.values[1:]
		}
		return dv != nil
	})
	return dv
}

// gets takes the next value, which has to be that one.
func (i *faultItem) gets(status ua.StatusCode, value any) *ua.DataValue {
	i.c.t.Helper()
	return wantShown(i.c.t, i.next(), status, value)
}

// counts takes n values, which have to be Good and to count up one by one.
func (i *faultItem) counts(n int) {
	i.c.t.Helper()
	first := i.next()
	for step := range n {
		i.gets(ua.StatusOK, uint32(first.Value.Uint())+uint32(step)+1)
	}
}

// hears waits for an event with a message.
func (i *faultItem) hears(message string) {
	i.c.t.Helper()
	testkit.Eventually(i.c.t, fmt.Sprint("an event comes for an item that was made with ", i.status), func() bool {
		i.c.mu.Lock()
		defer i.c.mu.Unlock()
		return slices.ContainsFunc(i.events, func(f []*ua.Variant) bool { return len(f) == 1 && f[0].LocalizedText().Text == message })
	})
}

func wantShown(t *testing.T, dv *ua.DataValue, status ua.StatusCode, value any) *ua.DataValue {
	t.Helper()
	var got any
	if dv.Value != nil {
		got = dv.Value.Value()
	}
	if dv.Status != status || got != value {
		t.Fatalf("got %v (%v), want %v (%v)", got, dv.Status, value, status)
	}
	return dv
}
