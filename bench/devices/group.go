package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"quorate/devgroup"
	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// groupLimit ends the measurements of one group that has stopped answering.
	groupLimit = 5 * time.Minute
	lookEvery  = 5 * time.Millisecond
)

// group is three members with one adapter. Calls go to the first leader, as a client's would.
type group struct {
	options
	leader  *grpc.ClientConn
	members []*grpc.ClientConn
	// failing makes the adapter's health URL fail.
	failing atomic.Bool
	// sent counts the batches of each caller, so that its next is always of edges.
	sent [callers]int
}

// measureGroup starts a group of its own for one log store, so that no run inherits another's log.
func measureGroup(ctx context.Context, o options, t *table, store string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, groupLimit)
	defer cancel()
	dir, err := os.MkdirTemp(o.data, "bench-devices-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	printed := &devgroup.Output{}
	processes, err := devgroup.Start(ctx, devgroup.Options{
		Binary: o.quorate, Data: filepath.Join(dir, "group"), BasePort: o.port, Log: printed,
		Set: []string{"storage.logStore=" + store, "adapters.checkInterval=1s", "redundancy.recoverDwell=200ms"},
	})
	if err != nil {
		return fmt.Errorf("%w\n%s", err, printed)
	}
	defer func() { err = errors.Join(err, processes.Stop()) }()
	leader, err := processes.Leader(ctx)
	if err != nil {
		return err
	}
	g := &group{options: o}
	for _, m := range processes.Members {
		conn, err := devgroup.Dial(m)
		if err != nil {
			return err
		}
		defer conn.Close()
		if g.members = append(g.members, conn); m.ID == leader.ID {
			g.leader = conn
		}
	}
	if err := g.measure(ctx, t, store); err != nil {
		return fmt.Errorf("%w\n%s", err, printed)
	}
	return nil
}

func (g *group) measure(ctx context.Context, t *table, store string) error {
	health := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if g.failing.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer health.Close()
	if _, err := quoratev1.NewAdapterServiceClient(g.leader).PutAdapter(ctx, &quoratev1.PutAdapterRequest{
		RequestId: rand.Text(), Adapter: adapterName, Settings: &quoratev1.AdapterSettings{HealthUrl: health.URL},
	}); err != nil {
		return err
	}
	began := time.Now()
	if err := g.register(ctx, g.registered); err != nil {
		return fmt.Errorf("register: %w", err)
	}
	t.result(fmt.Sprintf("register_%d_%s", g.registered, store), millis(time.Since(began)), "ms", bound{limit: 5000})
	if err := g.measureReports(ctx, t, store); err != nil || store != "bolt" {
		return err
	}
	if err := g.register(ctx, g.all); err != nil {
		return fmt.Errorf("register all: %w", err)
	}
	took, err := g.outage(ctx)
	if err != nil {
		return fmt.Errorf("outage: %w", err)
	}
	t.result(fmt.Sprint("outage_seen_", g.all), millis(took), "ms", bound{limit: 1000})
	return nil
}

// register streams one registration of n devices, and returns when its last chunk is acknowledged.
func (g *group) register(ctx context.Context, n int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := quoratev1.NewDeviceServiceClient(g.leader).StreamRegistration(ctx)
	if err != nil {
		return err
	}
	chunks := n / fsm.MaxDeviceBatch
	go func() {
		for i := range chunks {
			if stream.Send(&quoratev1.StreamRegistrationRequest{Request: &quoratev1.RegisterDevicesRequest{
				RequestId: rand.Text(), Adapter: adapterName, Devices: batch(i * fsm.MaxDeviceBatch),
				Registration: &quoratev1.RegistrationChunk{Chunk: uint32(i), Last: i == chunks-1},
			}}) != nil {
				return // Recv tells why.
			}
		}
	}()
	for range chunks {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
	return nil
}

// outage fails the health URL, and returns the time until the last member says that all devices are
// NONE. It counts from when the leader made the command, which is before its commit.
func (g *group) outage(ctx context.Context) (time.Duration, error) {
	g.failing.Store(true)
	var adapter *quoratev1.Adapter
	for _, conn := range g.members {
		for adapter = nil; adapter.GetState() != quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE; {
			time.Sleep(lookEvery)
			answer, err := quoratev1.NewAdapterServiceClient(conn).GetAdapter(ctx, &quoratev1.GetAdapterRequest{Adapter: adapterName})
			if err != nil {
				return 0, err
			}
			adapter = answer.GetAdapter()
		}
		last, err := quoratev1.NewDeviceServiceClient(conn).GetDevices(ctx, &quoratev1.GetDevicesRequest{Ids: []string{deviceID(g.all - 1)}})
		if err != nil {
			return 0, err
		}
		if int(adapter.GetDevices().GetNone()) != g.all || last.GetDevices()[0].GetLevel() != quoratev1.TrustLevel_TRUST_LEVEL_NONE {
			return 0, fmt.Errorf("not all of %d devices are NONE: %v, %v", g.all, adapter, last)
		}
	}
	return time.Since(adapter.GetSince().AsTime()), nil
}
