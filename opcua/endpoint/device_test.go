package endpoint

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/opcua/space"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const adapterHealthURL = "http://127.0.0.1:1/health"

// groupWithDevices has the adapter "a", and no device yet.
func groupWithDevices(t *testing.T) *group {
	g := newGroup(t, "m1")
	g.ask(&logv1.Command{Body: &logv1.Command_PutAdapter{PutAdapter: &logv1.PutAdapter{Adapter: "a", Settings: &quoratev1.AdapterSettings{HealthUrl: adapterHealthURL}}}})
	return g
}

func registerDevices(level quoratev1.TrustLevel, ids ...string) *logv1.Command {
	c := &logv1.RegisterDevices{Adapter: "a"}
	for _, id := range ids {
		c.Devices = append(c.Devices, &quoratev1.DeviceRegistration{Id: id, Level: level, PrivateProperties: map[string]string{"key": "hush"}})
	}
	return &logv1.Command{Body: &logv1.Command_RegisterDevices{RegisterDevices: c}}
}

func adapterFails() *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_SetAdapterHealth{SetAdapterHealth: &logv1.SetAdapterHealth{Adapter: "a", HealthUrl: adapterHealthURL, Unreachable: "refused"}}}
}

func TestDevicesAreBrowsedByPagesAndRead(t *testing.T) {
	g := groupWithDevices(t)
	ids := named("d-", 600)
	first := registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE, ids...)
	g.ask(first, registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_NONE, "x"), registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_POOR, "x/Level"),
		registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_PARTIAL, "x%2FLevel"))
	var want []string
	for _, id := range append(ids, "x", "x%252FLevel", "x%2FLevel") {
		want = append(want, "ns=2;s=devices/"+id)
	}
	e, cfg := serve(t, listen(t), "m1", g, &fitness{})
	c := connect(t, cfg.Endpoint)
	if got, n := pages(t, c, devicesKey, 301); !slices.Equal(got, want) || n != 3 {
		t.Errorf("%d pages (-want +got):\n%s", n, cmp.Diff(want, got))
	}
	const odd = "ns=2;s=devices/x%2FLevel/"
	// No properties, least of all private ones.
	if got, _ := pages(t, c, e.devices.Key("x/Level"), 0); !slices.Equal(got, []string{odd + "Level", odd + "Since", odd + "Reason", odd + "Adapter"}) {
		t.Errorf("a device has %q", got)
	}
	for node, want := range map[string]any{
		"d-0000007/Level": byte(99), "d-0000007/Reason": "", "x/Level": byte(0), "x/Reason": "report", "x/Adapter": "a",
		"x%2FLevel/Level": byte(25), "x%252FLevel/Level": byte(50), "y/Level": nil, "x%2fLevel/Level": nil, "%78/Level": nil,
	} {
		r, err := c.Read(within(t), &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: stateKey("devices/" + node).NodeID(), AttributeID: ua.AttributeIDValue}}})
		if err != nil {
			t.Fatal(err)
		}
		if got := r.Results[0]; want == nil && got.Status != ua.StatusBadNodeIDUnknown || want != nil && (got.Status != ua.StatusOK || got.Value.Value() != want) {
			t.Errorf("%s is %v, %v; want %v", node, got.Value, got.Status, want)
		}
	}
	if len(trustLevels) != len(quoratev1.TrustLevel_name)-1 || len(trustReasons) != len(quoratev1.TrustReason_name)-1 {
		t.Error("a level or a reason of the protocol has no value here")
	}
}

func TestMonitoredDevicesAreFollowed(t *testing.T) {
	g := groupWithDevices(t)
	g.ask(registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE, "hall/1"))
	_, cfg := serve(t, listen(t), "m1", g, &fitness{})
	level, reason := watching(t, cfg, "ns=2;s=devices/hall%2F1/Level"), watching(t, cfg, "ns=2;s=devices/hall%2F1/Reason")
	expect := func(want string) {
		t.Helper()
		if got := fmt.Sprint(next(t, level).Value, "/", next(t, reason).Value); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	expect("99/")
	g.ask(registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_POOR, "hall/1"))
	expect("25/report")
	g.apply(adapterFails())
	expect("0/adapter")
	// This moves no level, so that it is not among the state's changes.
	g.ask(&logv1.Command{Body: &logv1.Command_PlanAbsence{PlanAbsence: &logv1.PlanAbsence{Ids: []string{"hall/1"}, Duration: durationpb.New(time.Hour), Reason: "repair"}}})
	if got := next(t, reason).Value; got != "planned" {
		t.Errorf("the reason is %v", got)
	}
}

func TestPushingDevicesCostsWhatIsMonitored(t *testing.T) {
	g := groupWithDevices(t)
	devices, err := (&Endpoint{cfg: Config{Group: g}}).deviceCollection()
	if err != nil {
		t.Fatal(err)
	}
	s, err := space.New([]string{space.NamespaceUA, "urn:a", StateNamespace}, devices)
	if err != nil {
		t.Fatal(err)
	}
	p := devicePusher{space: s, devices: devices}
	defer s.Subscribe(partitionsKey, func() {})()
	for page := range 5 {
		g.ask(registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE, named(fmt.Sprint("d", page), 1000)...))
	}
	if p.push(g.Local().State) {
		t.Error("it looked although no device is monitored")
	}
	told := 0
	cancel := s.Subscribe(devices.VariableKey("x", "Level"), func() { told++ })
	for i, step := range []struct {
		id   string
		told int
	}{{"first", 1}, {"other", 0}, {"x", 1}} { // The first look reads all that is monitored.
		told = 0
		g.ask(registerDevices(quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE, step.id))
		if !p.push(g.Local().State) || told != step.told {
			t.Errorf("step %d: told %d times, want %d", i, told, step.told)
		}
	}
	before, told := p, 0
	g.apply(adapterFails())
	state := g.Local().State
	// A walk allocates for each of the 5,000 devices.
	if n := testing.AllocsPerRun(5, func() { p = before; p.push(state) }); n > 500 || told != 6 {
		t.Errorf("an outage took %v allocations, and was told %d times in 6", n, told)
	}
	if cancel(); devices.Watched() {
		t.Error("the devices are still watched")
	}
}
