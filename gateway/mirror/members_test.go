package mirror

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/devgroup"
	"quorate/gateway/plant"
	"quorate/opcua/session"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestMain(m *testing.M) { os.Exit(devgroup.RunTests(m)) }

const user, password, tag = "scada", "a password for tests", "Tank1.Level"

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// startSet starts three members, of which the first two are a set in front of a plant.
func startSet(t *testing.T) (*devgroup.Group, *plant.Plant) {
	binary, base, data, log := must(devgroup.Built())(t), testkit.Ports(t), t.TempDir(), &devgroup.Output{}
	line := must(plant.Start(plant.Config{Address: fmt.Sprint("127.0.0.1:", base+9), Still: true}))(t)
	t.Cleanup(func() { _ = line.Stop() })
	for _, member := range []string{"m1", "m2"} {
		dir := filepath.Join(data, member)
		must(0, os.MkdirAll(dir, 0o700))(t)
		add := exec.CommandContext(t.Context(), binary, "pki", "user", "add", user, "--data-dir", dir, "--role", "viewer", "--password-file", "-")
		add.Stdin = strings.NewReader(password)
		if out, err := add.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	options := devgroup.Options{Binary: binary, Data: data, BasePort: base, Log: log}
	group := must(devgroup.Serve(t.Context(), options, 3, func(string) map[string]any { return nil }))(t)
	t.Cleanup(func() {
		if err := group.Stop(); t.Failed() {
			t.Logf("%v\n%s", err, log)
		}
	})
	set := &quoratev1.RedundantSet{Id: "line", Mode: "HOT", Sources: []*quoratev1.Source{{Id: "plant", Urls: []string{line.URL()}, Policy: "None"}}}
	for i, role := range []string{"Primary", "Backup"} {
		m := group.Members[i]
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: m.ID, Role: role, ApplicationUri: "urn:quorate:demo:" + m.ID, EndpointUrl: m.OPCUA, HealthUrl: "http://" + m.HTTP + "/healthz",
		})
	}
	conn := must(devgroup.Dial(group.Members[0]))(t)
	defer conn.Close()
	must(quoratev1.NewTopologyServiceClient(conn).PublishTopology(t.Context(), &quoratev1.PublishTopologyRequest{
		RequestId: "mirror", ExpectedGeneration: new(uint64), Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}},
	}))(t)
	return group, line
}

func shows(t *testing.T, m devgroup.Member, metric string) {
	t.Helper()
	testkit.Eventually(t, m.ID+" has 1 of "+metric, func() bool {
		resp := must(http.DefaultClient.Do(must(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+m.HTTP+"/metrics", nil))(t)))(t)
		defer resp.Body.Close()
		return slices.ContainsFunc(strings.Split(string(must(io.ReadAll(resp.Body))(t)), "\n"), func(line string) bool {
			return strings.HasPrefix(line, metric) && strings.HasSuffix(line, " 1")
		})
	})
}

// logIn returns a session at a member that has reached the plant, and the tag's node.
func logIn(t *testing.T, m devgroup.Member) (s *session.Session, node *ua.NodeID) {
	s = must(session.Open(t.Context(), m.OPCUA, session.Options{User: user, Password: password}))(t)
	t.Cleanup(func() { s.Close() })
	read := func(node *ua.NodeID) *ua.DataValue {
		request := &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: node, AttributeID: ua.AttributeIDValue}}}
		return must(session.Call[*ua.ReadResponse](t.Context(), s, request))(t).Results[0]
	}
	testkit.Eventually(t, m.ID+" has the plant's values", func() bool {
		index := slices.Index(read(ua.NewNumericNodeID(0, id.Server_NamespaceArray)).Value.Value().([]string), plant.Namespace)
		node = ua.NewStringNodeID(uint16(index), tag)
		return index > 0 && read(node).Status == ua.StatusOK
	})
	return s, node
}

func levels(t *testing.T, msg *ua.NotificationMessage) (values []float64) {
	t.Helper()
	for _, part := range msg.NotificationData {
		for _, n := range part.Value.(*ua.DataChangeNotification).MonitoredItems {
			if values = append(values, n.Value.Value.Float()); n.Value.Status != ua.StatusOK {
				t.Errorf("%v has the status %v", n.Value.Value.Value(), n.Value.Status)
			}
		}
	}
	return values
}

func TestASubscriptionOutlivesItsMember(t *testing.T) {
	group, line := startSet(t)
	ctx := t.Context()
	must(0, line.Set(tag, 1.0))(t)
	first, node := logIn(t, group.Members[0])
	second, _ := logIn(t, group.Members[1])
	shows(t, group.Members[0], "quorate_gateway_mirror_peers")
	subscribe := func(s *session.Session) uint32 {
		sub := must(session.Call[*ua.CreateSubscriptionResponse](ctx, s, &ua.CreateSubscriptionRequest{
			RequestedPublishingInterval: 50, RequestedMaxKeepAliveCount: 100, RequestedLifetimeCount: 10_000, PublishingEnabled: true,
		}))(t).SubscriptionID
		must(session.Call[*ua.CreateMonitoredItemsResponse](ctx, s, &ua.CreateMonitoredItemsRequest{
			SubscriptionID: sub, TimestampsToReturn: ua.TimestampsToReturnBoth, ItemsToCreate: []*ua.MonitoredItemCreateRequest{{
				ItemToMonitor:  &ua.ReadValueID{NodeID: node, AttributeID: ua.AttributeIDValue},
				MonitoringMode: ua.MonitoringModeReporting, RequestedParameters: &ua.MonitoringParameters{QueueSize: 10, DiscardOldest: true},
			}},
		}))(t)
		return sub
	}
	next := func(s *session.Session, want float64) (sequence uint32) {
		t.Helper()
		var got []float64
		testkit.Eventually(t, "a value comes", func() bool {
			msg := must(session.Call[*ua.PublishResponse](ctx, s, &ua.PublishRequest{}))(t).NotificationMessage
			got, sequence = levels(t, msg), msg.SequenceNumber
			return len(got) > 0
		})
		if !slices.Equal(got, []float64{want}) {
			t.Fatalf("got %v, want %v", got, want)
		}
		return sequence
	}
	sub := subscribe(first)
	shows(t, group.Members[1], "quorate_gateway_shadows")
	witness, _ := logIn(t, group.Members[1]) // It shows what the second member has had of the plant.
	subscribe(witness)
	next(witness, 1)
	next(first, 1)
	must(0, line.Set(tag, 2.0))(t)
	next(witness, 2)
	lost := next(first, 2)
	shows(t, group.Members[0], "quorate_gateway_mirror_peers") // On a busy machine it may have lagged.

	must(0, group.Kill(ctx, "m1"))(t)
	must(0, line.Set(tag, 3.0))(t)
	next(witness, 3)
	result := must(session.Call[*ua.TransferSubscriptionsResponse](ctx, second, &ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{sub}, SendInitialValues: true}))(t).Results[0]
	if result.StatusCode != ua.StatusOK || !slices.Equal(result.AvailableSequenceNumbers, []uint32{lost - 1, lost}) {
		t.Fatalf("%+v", result)
	}
	again := must(session.Call[*ua.RepublishResponse](ctx, second, &ua.RepublishRequest{SubscriptionID: sub, RetransmitSequenceNumber: lost}))(t)
	if got := levels(t, again.NotificationMessage); !slices.Equal(got, []float64{2}) {
		t.Errorf("republished: %v", got)
	}
	if _, err := session.Call[*ua.RepublishResponse](ctx, second, &ua.RepublishRequest{SubscriptionID: sub, RetransmitSequenceNumber: lost + 1}); err == nil {
		t.Error("a message that was never made is republished")
	}
	if sequence := next(second, 3); sequence != lost+1 {
		t.Errorf("message %d follows %d", sequence, lost)
	}
	shows(t, group.Members[1], "quorate_gateway_takeovers_total")
}
