package brokers

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

var stormDevices = flag.Int("storm-devices", 200, "devices of the storm; each 1,000 have a reporter that sends all it can")

// consumer keeps levels as the manual says, and notes what breaks the outbox's promises.
type consumer struct {
	name      string
	mu        sync.Mutex
	seen      map[string]string // Data by the id of its event.
	revisions map[string]uint64
	levels    map[string]string
	repeats   int
	cutOff    <-chan struct{} // Closed when its connection to mosquitto ends.
	// disorder has first deliveries that came after a later one, and repeats that differ. gaps has
	// changes that did not start from the level before.
	disorder, gaps []string
}

func newConsumer(name string) *consumer {
	return &consumer{name: name, seen: map[string]string{}, revisions: map[string]uint64{}, levels: map[string]string{}}
}

func (c *consumer) take(id string, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if first, repeat := c.seen[id]; repeat {
		if c.repeats++; first != string(data) {
			c.disorder = append(c.disorder, fmt.Sprintf("%s was %s and is %s", id, first, data))
		}
		return
	}
	c.seen[id] = string(data)
	number, device, _ := strings.Cut(id, "/")
	revision, err := strconv.ParseUint(number, 10, 64)
	if err != nil || revision <= c.revisions[device] {
		c.disorder = append(c.disorder, fmt.Sprintf("%s after %d", id, c.revisions[device]))
	}
	c.revisions[device] = revision
	if len(data) == 0 {
		delete(c.levels, device)
		return
	}
	var change struct{ Before, Level string }
	if err := json.Unmarshal(data, &change); err != nil || change.Before != c.levels[device] {
		c.gaps = append(c.gaps, fmt.Sprintf("%s after %q", data, c.levels[device]))
	}
	c.levels[device] = change.Level
}

func (c *consumer) await(t *testing.T, want map[string]string) {
	t.Helper()
	if !testkit.Within(5*testkit.Patience, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return maps.Equal(c.levels, want)
	}) {
		t.Fatalf("%s does not have what the queries say", c.name)
	}
}

type group struct {
	*devgroup.Group
	t     *testing.T
	conns []*grpc.ClientConn
}

func ask[Q, R any, C any](g *group, client func(grpc.ClientConnInterface) C, call func(C, context.Context, Q, ...grpc.CallOption) (R, error), request Q) R {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.t.Context(), testkit.Patience)
	defer cancel()
	answer, err := devgroup.Ask(ctx, g.conns, func(ctx context.Context, conn *grpc.ClientConn) (R, error) { return call(client(conn), ctx, request) })
	must(g.t, err)
	return answer
}

func startGroup(t *testing.T, base int, log *devgroup.Output, settings []string) *group {
	binary, err := devgroup.Built()
	must(t, err)
	started, err := devgroup.Start(t.Context(), devgroup.Options{Binary: binary, Data: t.TempDir(), BasePort: base, Log: log, Set: append(settings, devgroup.SteadyLeader)})
	if err != nil {
		t.Fatal(err, log)
	}
	g := &group{Group: started, t: t}
	t.Cleanup(func() {
		if err := g.Stop(); err != nil || t.Failed() {
			t.Log(err, log)
		}
	})
	for _, m := range g.Members {
		conn, err := devgroup.Dial(m)
		must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		g.conns = append(g.conns, conn)
	}
	return g
}

// storm reports levels by chance until it is stopped, and counts the edges that were acknowledged.
func (g *group) storm(ids []string, edges *atomic.Int64) (stop func()) {
	// The last call is not cut short, so nothing is applied after the storm.
	ctx, cancel := context.WithTimeout(g.t.Context(), 3*testkit.Patience)
	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		chance := rand.New(rand.NewPCG(1, 2))
		for ctx.Err() == nil && !stopped.Load() {
			request := &quoratev1.ReportLevelsRequest{Adapter: "storm"}
			for _, id := range ids {
				request.Reports = append(request.Reports, &quoratev1.LevelReport{Id: id, Level: quoratev1.TrustLevel(1 + chance.IntN(4))})
			}
			// An error leaves the outcome open, which the queries settle at the end.
			answer, _ := devgroup.Ask(ctx, g.conns, func(ctx context.Context, conn *grpc.ClientConn) (*quoratev1.ReportLevelsResponse, error) {
				return quoratev1.NewDeviceServiceClient(conn).ReportLevels(ctx, request)
			})
			edges.Add(int64(answer.GetResult().GetEdges()))
		}
	})
	return func() { stopped.Store(true); running.Wait(); cancel() }
}

func (g *group) levels() map[string]string {
	levels := map[string]string{}
	for request := (&quoratev1.ListDevicesRequest{PageSize: 1000}); ; {
		page := ask(g, quoratev1.NewDeviceServiceClient, quoratev1.DeviceServiceClient.ListDevices, request)
		for _, d := range page.GetDevices() {
			levels[d.GetId()] = strings.TrimPrefix(d.GetLevel().String(), "TRUST_LEVEL_")
		}
		if request.PageToken = page.GetNextPageToken(); request.PageToken == "" {
			return levels
		}
	}
}

// killDuringStorm kills the leader, and then a follower, with edges before, between and after.
func (g *group) killDuringStorm(ids []string) {
	var edges atomic.Int64
	for some := range slices.Chunk(ids, 1000) {
		defer g.storm(some, &edges)()
	}
	more := func() {
		from, began := edges.Load(), time.Now()
		testkit.Eventually(g.t, "the storm goes on", func() bool { return edges.Load() > from+15*int64(len(ids)) })
		g.t.Logf("%.0f edges a second, %d so far", float64(edges.Load()-from)/time.Since(began).Seconds(), edges.Load())
	}
	for _, ofLeader := range []bool{true, false} {
		more()
		leader, err := g.Leader(g.t.Context())
		must(g.t, err)
		victim := g.Members[slices.IndexFunc(g.Members, func(m devgroup.Member) bool { return (m.ID == leader.ID) == ofLeader })].ID
		must(g.t, g.Kill(g.t.Context(), victim))
		more()
		must(g.t, g.Restart(victim))
		must(g.t, g.Ready(g.t.Context(), victim))
	}
}

func TestConsumersHaveWhatQueriesSayAfterKills(t *testing.T) {
	base, s, log := testkit.Ports(t), newSecrets(t), &devgroup.Output{}
	mosquitto := startMosquitto(t, s, base+90)
	live := subscribe(t, s, mosquitto, "mqtt")
	former := subscribe(t, s, mosquitto, "quorate-demo")
	kafka, records := startKafka(t, s, base+91)
	g := startGroup(t, base, log, slices.Concat(s.settings("outbox.kafka"), s.settings("outbox.mqtt"),
		[]string{"outbox.kafka.brokers=" + kafka, "outbox.mqtt.broker=" + mosquitto}))
	testkit.Eventually(t, "both sinks have a cursor", func() bool {
		return len(ask(g, quoratev1.NewAdapterServiceClient, quoratev1.AdapterServiceClient.ListAdapters, &quoratev1.ListAdaptersRequest{}).GetSinks()) == 2
	})
	testkit.Eventually(t, "the former holder of the client id is cut off", func() bool {
		select {
		case <-former.cutOff:
			return true
		default:
			return false
		}
	})
	ask(g, quoratev1.NewAdapterServiceClient, quoratev1.AdapterServiceClient.PutAdapter,
		&quoratev1.PutAdapterRequest{RequestId: "put", Adapter: "storm", Settings: &quoratev1.AdapterSettings{}})
	ids := []string{"a/b+#c %", "größe", "non\uffffcharacter"}
	for i := range *stormDevices {
		ids = append(ids, fmt.Sprint("d", i))
	}
	for some := range slices.Chunk(ids, 1000) {
		register := &quoratev1.RegisterDevicesRequest{RequestId: fmt.Sprintf("register-%x", some[0]), Adapter: "storm"}
		for _, id := range some {
			register.Devices = append(register.Devices, &quoratev1.DeviceRegistration{Id: id})
		}
		ask(g, quoratev1.NewDeviceServiceClient, quoratev1.DeviceServiceClient.RegisterDevices, register)
	}
	g.killDuringStorm(ids)
	ask(g, quoratev1.NewDeviceServiceClient, quoratev1.DeviceServiceClient.RemoveDevices, &quoratev1.RemoveDevicesRequest{RequestId: "remove", Adapter: "storm", Ids: ids[2:20]})
	// Each of these is one record, which the outbox expands device by device.
	for i, lasts := range []*durationpb.Duration{durationpb.New(time.Hour), nil} {
		ask(g, quoratev1.NewDeviceServiceClient, quoratev1.DeviceServiceClient.PlanAbsence,
			&quoratev1.PlanAbsenceRequest{RequestId: fmt.Sprint("absence-", i), Adapter: "storm", Duration: lasts})
	}
	// Levels may pass through the final ones on their way, so the consumers wait for a last change.
	ask(g, quoratev1.NewDeviceServiceClient, quoratev1.DeviceServiceClient.RegisterDevices,
		&quoratev1.RegisterDevicesRequest{RequestId: "last", Adapter: "storm", Devices: []*quoratev1.DeviceRegistration{{Id: "last"}}})
	for _, c := range []*consumer{records, live} {
		c.await(t, g.levels())
		c.mu.Lock()
		if wrong := slices.Concat(c.disorder, c.gaps); len(wrong) > 0 {
			t.Errorf("%s: %d events are wrong, such as %s", c.name, len(wrong), wrong[0])
		}
		t.Logf("%s: %d events, %d repeats", c.name, len(c.seen), c.repeats)
		c.mu.Unlock()
	}
	subscribe(t, s, mosquitto, "retained").await(t, g.levels())
	if strings.Contains(log.String(), password) {
		t.Error("the password is in the log")
	}
}
