package devgroup

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/client"
	"quorate/client/adapter"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// plant is a group of three processes with one adapter, north.
type plant struct {
	*testing.T
	ctx   context.Context
	group *Group
	all   *client.Client
}

func startPlant(t *testing.T, settings *quoratev1.AdapterSettings, set ...string) *plant {
	ctx, cancel := context.WithTimeout(context.Background(), testLimit)
	t.Cleanup(cancel)
	p := &plant{T: t, ctx: ctx, group: startForTest(ctx, t, set...)}
	p.all = p.open(p.group.Members...)
	_, err := p.all.Adapters().PutAdapter(ctx, &quoratev1.PutAdapterRequest{Adapter: "north", Settings: settings})
	p.ok(err)
	return p
}

func (p *plant) ok(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *plant) open(members ...Member) *client.Client {
	options := client.Options{Timeout: time.Minute}
	for _, m := range members {
		options.Endpoints = append(options.Endpoints, m.GRPC)
	}
	c, err := client.Open(p.ctx, options)
	p.ok(err)
	p.Cleanup(func() { c.Close() })
	return c
}

func (p *plant) leader() Member {
	leader, err := p.group.Leader(p.ctx)
	p.ok(err)
	return leader
}

func (p *plant) killLeader() { p.ok(p.group.Kill(p.ctx, p.leader().ID)) }

func (p *plant) north() *quoratev1.Adapter {
	answer, err := p.all.Adapters().GetAdapter(p.ctx, &quoratev1.GetAdapterRequest{Adapter: "north"})
	p.ok(err)
	return answer.GetAdapter()
}

func (p *plant) device(id string) *quoratev1.Device {
	p.Helper()
	answer, err := p.all.Devices().GetDevices(p.ctx, &quoratev1.GetDevicesRequest{Ids: []string{id}})
	p.ok(err)
	return answer.GetDevices()[0]
}

func (p *plant) is(id string, level quoratev1.TrustLevel, reason quoratev1.TrustReason) {
	p.Helper()
	if d := p.device(id); d.GetLevel() != level || d.GetReason() != reason {
		p.Errorf("want %v for %v: %v", level, reason, d)
	}
}

// registered returns north with the devices d0 to d(n-1).
func (p *plant) registered(n int) *adapter.Adapter {
	a := adapter.New(p.all, "north", adapter.Options{})
	p.ok(a.Register(p.ctx, numberedDevices(0, n)))
	return a
}

func numberedDevices(from, to int) (devices []*quoratev1.DeviceRegistration) {
	for i := from; i < to; i++ {
		devices = append(devices, &quoratev1.DeviceRegistration{Id: fmt.Sprint("d", i)})
	}
	return devices
}

func TestDeviceTimesOutUnderTheNextLeader(t *testing.T) {
	const limit = 10 * time.Minute
	p := startPlant(t, nil)
	a := p.registered(3)
	p.ok(a.Lost(p.ctx, limit, "d0"))
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_HEARTBEAT)
	p.ok(a.Lost(p.ctx, limit/2, "d1"))
	leader := p.leader()
	p.ok(a.Lost(p.ctx, limit-3*time.Second, "d2"))
	p.ok(p.group.Kill(p.ctx, leader.ID))
	testkit.Eventually(t, "d2 times out", func() bool {
		answer, err := p.all.Devices().GetDevices(p.ctx, &quoratev1.GetDevicesRequest{Ids: []string{"d2"}})
		p.ok(err)
		d := answer.GetDevices()[0]
		age := answer.GetHeader().GetClusterTime().AsDuration() - d.GetHeartbeatLost().AsDuration()
		if d.GetLevel() != adapter.Complete && age < limit {
			t.Fatalf("after %v only: %v", age, d)
		}
		return d.GetLevel() == adapter.None
	})
	p.is("d2", adapter.None, quoratev1.TrustReason_TRUST_REASON_HEARTBEAT)
	p.is("d1", adapter.Complete, 0)
	p.ok(a.Restored(p.ctx, "d2"))
	p.is("d2", adapter.Complete, 0)
}

func TestDeviceTimesOutAtTheLimitOfItsClass(t *testing.T) {
	p := startPlant(t, &quoratev1.AdapterSettings{Classes: []*quoratev1.DeviceClass{
		{Name: "fast", HeartbeatLimits: &quoratev1.HeartbeatLimits{None: durationpb.New(time.Second)}},
	}})
	a := adapter.New(p.all, "north", adapter.Options{})
	p.ok(a.Register(p.ctx, []*quoratev1.DeviceRegistration{{Id: "d0", Class: "fast"}, {Id: "d1"}}))
	p.ok(a.Lost(p.ctx, 0, "d0", "d1"))
	p.killLeader()
	testkit.Eventually(t, "d0 times out", func() bool { return p.device("d0").GetLevel() == adapter.None })
	p.is("d1", adapter.Complete, 0)
}

// retries counts what an adapter logs.
type retries int

// Write implements io.Writer.
func (r *retries) Write(line []byte) (int, error) {
	*r++
	return len(line), nil
}

func TestDeviceRegistrationIsResumed(t *testing.T) {
	const n = 50_000
	p := startPlant(t, nil)
	p.registered(3)
	birth := p.device("d1").GetBirth()
	devices := numberedDevices(1, n+1)
	devices[0].Properties = map[string]string{"hall": "b"}
	var broke retries
	// A registration that ends before the kill shows nothing, and is made again.
	number := uint32(1)
	for broke == 0 {
		number++
		leader, ended := p.leader(), make(chan error, 1)
		a := adapter.New(p.open(leader), "north", adapter.Options{Logger: slog.New(slog.NewTextHandler(&broke, nil))})
		go func() { ended <- a.Register(p.ctx, devices) }()
		testkit.Eventually(t, "it begins", func() bool { return p.north().GetRegistration().GetNumber() == number })
		p.ok(p.group.Kill(p.ctx, leader.ID))
		p.ok(p.group.Restart(leader.ID))
		p.ok(<-ended)
	}
	north := p.north()
	if r := north.GetRegistration(); r.GetNumber() != number || r.GetOpen() || north.GetDevices().GetComplete() != n || north.GetDevices().GetNone() != 1 {
		t.Errorf("after the registration: %v", north)
	}
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_ABSENT)
	if d := p.device("d1"); d.GetProperties()["hall"] != "b" || d.GetBirth() != birth {
		t.Errorf("want hall b and birth %d: %v", birth, d)
	}
}

func TestDeviceRegistrationsTwoAtOnce(t *testing.T) {
	p := startPlant(t, nil)
	p.registered(3)
	send := func(c *client.Client, chunk *quoratev1.RegistrationChunk, from, to int) (uint32, error) {
		stream, err := c.Devices().StreamRegistration(p.ctx)
		p.ok(err)
		p.ok(stream.Send(&quoratev1.StreamRegistrationRequest{Request: &quoratev1.RegisterDevicesRequest{
			RequestId: fmt.Sprint("from-", from), Adapter: "north", Registration: chunk, Devices: numberedDevices(from, to),
		}}))
		answer, err := stream.Recv()
		return answer.GetResponse().GetRegistration().GetNumber(), err
	}
	atLeader := p.open(p.leader())
	older, err := send(atLeader, &quoratev1.RegistrationChunk{}, 0, 1)
	p.ok(err)
	newer, err := send(atLeader, &quoratev1.RegistrationChunk{}, 1, 2)
	p.ok(err)
	p.killLeader()
	p.is("d2", adapter.Complete, 0) // Nothing is absent before an end.
	next := p.open(p.leader())
	if _, err = send(next, &quoratev1.RegistrationChunk{Number: older, Chunk: 1, Last: true}, 2, 3); client.ReasonOf(err) != client.ReasonStaleRegistration {
		t.Errorf("the older one ended with %v", err)
	}
	_, err = send(next, &quoratev1.RegistrationChunk{Number: newer, Chunk: 1, Last: true}, 3, 4)
	p.ok(err)
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_ABSENT)
	p.is("d1", adapter.Complete, 0)
	p.is("d2", adapter.None, quoratev1.TrustReason_TRUST_REASON_ABSENT)
	p.is("d3", adapter.Complete, 0)
}

func TestDeviceOutlivesTheDeathOfAnOlderBirth(t *testing.T) {
	p := startPlant(t, nil)
	former, present := p.registered(1), adapter.New(p.all, "north", adapter.Options{})
	p.ok(present.Register(p.ctx, []*quoratev1.DeviceRegistration{{Id: "d0", NewBirth: true}}))
	p.killLeader()
	p.ok(former.Report(p.ctx, adapter.None, "d0"))
	p.ok(former.Lost(p.ctx, time.Hour, "d0"))
	p.is("d0", adapter.Complete, 0)
	p.ok(present.Report(p.ctx, adapter.None, "d0"))
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_REPORT)
}

func TestDeviceStormIsAudited(t *testing.T) {
	p := startPlant(t, &quoratev1.AdapterSettings{StormPercent: 30, StormWindow: durationpb.New(time.Hour)})
	a := p.registered(10)
	p.ok(a.Lost(p.ctx, time.Hour, "d0", "d1", "d2"))
	if p.north().GetSuspect() {
		t.Fatal("suspect at 30%, not above")
	}
	p.killLeader()
	// The adapter knows better than this report, and the audit finds that out.
	_, err := p.all.Devices().ReportLevels(p.ctx, &quoratev1.ReportLevelsRequest{Adapter: "north", Reports: []*quoratev1.LevelReport{{Id: "d3", Level: adapter.None}}})
	p.ok(err)
	if north := p.north(); !north.GetSuspect() || north.GetAudit().GetCause() != "storm" || north.GetDevices().GetNone() != 4 {
		t.Fatalf("in the storm: %v", north)
	}
	ended := make(chan error, 1)
	go func() { ended <- a.Run(p.ctx) }()
	testkit.Eventually(t, "the audit", func() bool { north := p.north(); return !north.GetSuspect() && !north.GetAudit().GetWanted() })
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_HEARTBEAT)
	p.is("d3", adapter.Complete, 0)
	_, err = p.all.Adapters().RemoveAdapter(p.ctx, &quoratev1.RemoveAdapterRequest{Adapter: "north"})
	p.ok(err)
	if err := <-ended; client.ReasonOf(err) != client.ReasonUnknownAdapter {
		t.Errorf("Run of a removed adapter: %v", err)
	}
}

// The adapter and the group count one untrusted device each, but not the same.
func TestDeviceDifferenceIsFoundByConfirmation(t *testing.T) {
	p := startPlant(t, nil)
	a := p.registered(3)
	p.ok(a.Report(p.ctx, adapter.Poor, "d0"))
	_, err := p.all.Devices().ReportLevels(p.ctx, &quoratev1.ReportLevelsRequest{Adapter: "north", Reports: []*quoratev1.LevelReport{
		{Id: "d0", Level: adapter.Complete}, {Id: "d1", Level: adapter.Poor},
	}})
	p.ok(err)
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	testkit.Eventually(t, "the audit", func() bool { return p.north().GetAudit().GetAnsweredAt() != nil })
	p.is("d0", adapter.Poor, quoratev1.TrustReason_TRUST_REASON_REPORT)
	p.is("d1", adapter.Complete, 0)
	cancel()
	p.ok(<-ended)
}
