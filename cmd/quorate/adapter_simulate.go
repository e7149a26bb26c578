package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/client"
	"quorate/client/adapter"
	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// simulationStep is how often simulated devices may fail or come back.
	simulationStep = time.Second
	// simulatedLimit is the heartbeat limit of an adapter that a simulation adds: short enough to watch.
	simulatedLimit = 5 * time.Second
	// maxFailRate lets every device fail in every step.
	maxFailRate = float64(time.Minute / simulationStep)
)

// simulation is an adapter with made-up devices.
type simulation struct {
	name     string
	devices  int
	failRate float64
	downFor  time.Duration
	seed     uint64

	adapter *adapter.Adapter
	ids     []string
}

func defaultSimulation(name string) *simulation {
	return &simulation{name: name, devices: 100, failRate: 0.2, downFor: 20 * time.Second, seed: 1}
}

func newAdapterSimulate(o *options) *cobra.Command {
	s := defaultSimulation("simulated")
	cmd := &cobra.Command{
		Use:   "simulate [NAME]",
		Short: "Be an adapter with made-up devices that fail and come back",
		Long: `Simulate registers the devices NAME-1, NAME-2 and so on, reports their heartbeats as lost and restored, and answers audits, until it is
interrupted. Other devices of that adapter become absent, so name none that is real. NAME is "simulated" by default. An adapter that does not
exist is added, with a heartbeat limit of 5s.`,
		Example: "  quorate adapter simulate --devices 10000 --fail-rate 0.05",
		Args:    cobra.MaximumNArgs(1),
	}
	flags := cmd.Flags()
	flags.IntVar(&s.devices, "devices", s.devices, "how many devices")
	flags.Float64Var(&s.failRate, "fail-rate", s.failRate, "how often a working device fails in a minute, on average")
	flags.DurationVar(&s.downFor, "down-for", s.downFor, "how long a failure lasts")
	flags.Uint64Var(&s.seed, "seed", s.seed, "the same seed makes the same failures")
	lasts := flags.Duration("for", 0, "end after this time (default: never)")
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		if len(arguments) > 0 {
			s.name = arguments[0]
		}
		if err := s.check(); err != nil {
			return err
		}
		ctx := cmd.Context()
		group, err := client.Open(ctx, client.Options{Endpoints: o.endpoints, CAFile: o.caFile, CertFile: o.certFile, KeyFile: o.keyFile, Timeout: o.timeout})
		if err != nil {
			return err
		}
		defer func() { _ = group.Close() }()
		if err := s.register(ctx, group); err != nil {
			return &serverError{err}
		}
		o.say("adapter %s has registered %d devices", s.name, s.devices)
		if *lasts != 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, *lasts)
			defer cancel()
		}
		if err := s.run(ctx); err != nil {
			return &serverError{err}
		}
		return nil
	}
	return cmd
}

func (s *simulation) check() error {
	switch {
	case s.devices < 1 || s.devices > fsm.MaxDevices:
		return fmt.Errorf("--devices: must be 1 to %d, got %d", fsm.MaxDevices, s.devices)
	case !(s.failRate >= 0 && s.failRate <= maxFailRate):
		return fmt.Errorf("--fail-rate: must be 0 to %v, got %v", maxFailRate, s.failRate)
	case s.downFor < simulationStep:
		return fmt.Errorf("--down-for: must be at least %s, got %s", simulationStep, s.downFor)
	}
	return nil
}

// register adds the adapter unless it exists, and registers its devices.
func (s *simulation) register(ctx context.Context, group *client.Client) error {
	_, err := group.Adapters().GetAdapter(ctx, &quoratev1.GetAdapterRequest{Adapter: s.name})
	if client.ReasonOf(err) == client.ReasonUnknownAdapter {
		settings := &quoratev1.AdapterSettings{HeartbeatLimits: &quoratev1.HeartbeatLimits{None: durationpb.New(simulatedLimit)}}
		for again := true; again; again = client.ReasonOf(err) == client.ReasonNotYetSupported && sleep(ctx, maxPause) {
			_, err = group.Adapters().PutAdapter(ctx, &quoratev1.PutAdapterRequest{Adapter: s.name, Settings: settings})
		}
	}
	if err != nil {
		return err
	}
	devices, digits := make([]*quoratev1.DeviceRegistration, s.devices), len(fmt.Sprint(s.devices))
	for i := range devices {
		s.ids = append(s.ids, fmt.Sprintf("%s-%0*d", s.name, digits, i+1))
		devices[i] = &quoratev1.DeviceRegistration{Id: s.ids[i], NewBirth: true}
	}
	s.adapter = adapter.New(group, s.name, adapter.Options{})
	return s.adapter.Register(ctx, devices)
}

// run lets devices fail and come back, and answers audits, until ctx ends or the group refuses.
func (s *simulation) run(ctx context.Context) error {
	running, cancel := context.WithCancel(ctx)
	ended := make(chan error, 2)
	var both sync.WaitGroup
	both.Go(func() { ended <- s.adapter.Run(running) })
	both.Go(func() { ended <- s.fail(running) })
	err := <-ended
	cancel()
	both.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (s *simulation) fail(ctx context.Context) error {
	random := rand.New(rand.NewPCG(s.seed, 0)) //nolint:gosec // It has to be repeatable.
	down := make([]time.Duration, len(s.ids))
	for sleep(ctx, simulationStep) {
		var lost, restored []string
		for i, id := range s.ids {
			if down[i] > 0 {
				if down[i] -= simulationStep; down[i] <= 0 {
					restored = append(restored, id)
				}
			} else if random.Float64() < s.failRate/maxFailRate {
				down[i], lost = s.downFor, append(lost, id)
			}
		}
		if err := errors.Join(s.adapter.Lost(ctx, simulationStep, lost...), s.adapter.Restored(ctx, restored...)); err != nil {
			return err
		}
	}
	return nil
}
