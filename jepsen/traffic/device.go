package traffic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"quorate/jepsen/history"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// CheckInterval is how often the leader is to check adapters, so that outages fit into a run.
	CheckInterval = time.Second

	adapterDevices   = 8
	reportShare      = 0.04
	deviceReadsShare = 0.06
	// flakyAdapter has a health URL, which fails at times; steadyAdapter has none, and so no outages.
	flakyAdapter  = "flaky"
	steadyAdapter = "steady"
	repeatPause   = 200 * time.Millisecond
)

// fleet is the adapters of a run, and the consumer of their devices' changes.
type fleet struct {
	*Env
	health  *http.Server
	failing atomic.Bool
	// direct reaches each member without the client library, so that each attempt is an operation.
	direct []*grpc.ClientConn
	// next is the revision from which the consumer goes on; 0 if it has to list first.
	next uint64
}

func devices() Workload {
	return Workload{
		Name: "device", Setup: setUpDevices,
		Run: func(ctx context.Context, e *Env) error { return e.fleet.run(ctx) },
		// Adapters have one writer each, whose reports go on during the quiet period.
		Quiet: func(ctx context.Context, e *Env, as string) error {
			_, err := e.fleet.list(ctx, as, e.random(as))
			return err
		},
		Final: func(ctx context.Context, e *Env, as string) error { return e.fleet.final(ctx, as) },
	}
}

func deviceID(adapter string, i int) string { return fmt.Sprintf("%s/%d", adapter, i) }

// setUpDevices registers the devices, and goes through one outage, so that no run is without one.
func setUpDevices(ctx context.Context, e *Env) error {
	f := &fleet{Env: e}
	e.fleet = f
	url, err := f.connect(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(f.register(ctx, flakyAdapter, url), f.register(ctx, steadyAdapter, "")); err != nil {
		return err
	}
	f.outage(ctx, "setup", e.random("outage"))
	if ctx.Err() != nil {
		return fmt.Errorf("the group did not notice that %s failed and came back: %w", url, ctx.Err())
	}
	return nil
}

// connect dials the members, and serves the health URL, which it returns.
func (f *fleet) connect(ctx context.Context) (url string, err error) {
	if f.direct, err = f.dialEach(); err != nil {
		return "", err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", f.Lab.Clients().String()+":0")
	if err != nil {
		return "", err
	}
	f.health = &http.Server{ReadHeaderTimeout: readLimit, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if f.failing.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}
	go func() { _ = f.health.Serve(listener) }() // It ends with close.
	return "http://" + listener.Addr().String() + "/health", nil
}

func (f *fleet) close() (err error) {
	if f.health != nil {
		err = f.health.Close()
	}
	for _, conn := range f.direct {
		err = errors.Join(err, conn.Close())
	}
	return err
}

func (f *fleet) register(ctx context.Context, adapter, url string) error {
	op := history.Op{Client: "setup", Resource: "device", Kind: "put_adapter", Key: adapter}
	put := &quoratev1.PutAdapterRequest{Adapter: adapter, Settings: &quoratev1.AdapterSettings{HealthUrl: url}}
	// It is refused until all members have announced that they know devices.
	for {
		_, _, err := call(ctx, f.Env, op, put, f.Group.Adapters().PutAdapter)
		if err == nil {
			break
		}
		if !Rest(ctx, repeatPause) {
			return err
		}
	}
	request := &quoratev1.RegisterDevicesRequest{Adapter: adapter}
	for i := range adapterDevices {
		request.Devices = append(request.Devices, &quoratev1.DeviceRegistration{Id: deviceID(adapter, i), Level: quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE})
	}
	op.Kind = "register"
	_, _, err := call(ctx, f.Env, op, request, f.Group.Devices().RegisterDevices)
	return err
}

func (f *fleet) run(ctx context.Context) error {
	return together(ctx,
		func(ctx context.Context) error { return f.keepReporting(ctx, flakyAdapter) },
		func(ctx context.Context) error { return f.keepReporting(ctx, steadyAdapter) },
		func(ctx context.Context) error { return f.keepListing(ctx, "device-reader-1") },
		func(ctx context.Context) error { return f.keepListing(ctx, "device-reader-2") },
		func(ctx context.Context) error {
			for r := f.random("outages"); Rest(ctx, between(r, 2*time.Second, 8*time.Second)); {
				f.outage(ctx, "outages", r)
			}
			return nil
		},
		func(ctx context.Context) error {
			for r := f.random(consumer); Rest(ctx, repeatPause); {
				f.consume(ctx, r, between(r, time.Second, readLimit))
			}
			return nil
		})
}

// outage lets the health URL fail until a read shows it, and then waits for one that shows its end.
func (f *fleet) outage(ctx context.Context, as string, r *rand.Rand) {
	for _, failing := range []bool{true, false} {
		f.failing.Store(failing)
		for Rest(ctx, repeatPause) {
			answer, err := f.list(ctx, as, r)
			down := false
			for _, d := range answer.GetDevices() {
				down = down || d.GetReason() == quoratev1.TrustReason_TRUST_REASON_ADAPTER
			}
			if err == nil && down == failing {
				break
			}
		}
	}
}

// keepReporting is the one writer of an adapter. It repeats a report, at any member, until it is
// acknowledged: also while the group refuses it because a member doesn't know devices.
func (f *fleet) keepReporting(ctx context.Context, adapter string) error {
	r, pace := f.random(adapter), f.pace(reportShare, 2)
	for pace.wait(ctx) {
		report := &quoratev1.LevelReport{Id: deviceID(adapter, r.IntN(adapterDevices)), Level: quoratev1.TrustLevel(1 + r.Int32N(4))}
		request := &quoratev1.ReportLevelsRequest{Adapter: adapter, Reports: []*quoratev1.LevelReport{report}}
		for {
			i := r.IntN(len(f.direct))
			op := history.Op{Client: "adapter-" + adapter, Member: f.shape.members[i].ID, Resource: "device", Kind: "report", Key: report.GetId()}
			_, _, err := call(ctx, f.Env, op, request, quoratev1.NewDeviceServiceClient(f.direct[i]).ReportLevels)
			if err == nil || !Rest(ctx, repeatPause) {
				break
			}
		}
	}
	return nil
}

func (f *fleet) keepListing(ctx context.Context, as string) error {
	for r, pace := f.random(as), f.pace(deviceReadsShare, 2); pace.wait(ctx); {
		_, _ = f.list(ctx, as, r)
	}
	return nil
}

// list reads all devices, linearizably, at any member.
func (f *fleet) list(ctx context.Context, as string, r *rand.Rand) (*quoratev1.ListDevicesResponse, error) {
	at, member := f.where(r)
	op := history.Op{Client: as, Member: member, Resource: "device", Kind: "list", Key: "all"}
	answer, _, err := call(ctx, f.Env, op, &quoratev1.ListDevicesRequest{}, at.Devices().ListDevices)
	return answer, err
}
