package main

import (
	"context"
	"strings"
	"sync"

	"quorate/client"
)

// demoAdapters are simulated in the demo, each with 100 devices.
var demoAdapters = []string{"demo-north", "demo-south"}

// simulateDemoDevices returns when the devices of the demo are registered. They fail and come back
// until stop is called, which is needed after an error too.
func simulateDemoDevices(ctx context.Context, plan *devPlan, notices *noticeWriter) (stop func(), err error) {
	group, err := client.Open(ctx, client.Options{Endpoints: strings.Split(plan.endpoints(","), ",")})
	if err != nil {
		return func() {}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	stop = func() {
		cancel()
		running.Wait()
		_ = group.Close()
	}
	starting, started := context.WithTimeout(ctx, devStartLimit)
	defer started()
	for i, name := range demoAdapters {
		s := defaultSimulation(name)
		s.seed += uint64(i)
		if err := s.register(starting, group); err != nil {
			return stop, err
		}
		running.Go(func() {
			if err := s.run(ctx); err != nil {
				notices.say("%s is no longer simulated: %v", name, err)
			}
		})
	}
	return stop, nil
}

// deviceSteps are what to try with the devices of the demo.
func deviceSteps(quorate string) []step {
	return []step{
		{quorate + " adapter list", "200 simulated devices behind two adapters"},
		{quorate + " device watch --count 3", "some lose their heartbeats, and come back"},
		{quorate + " adapter away demo-south --for 1m", "one change, and 100 devices are NONE"},
		{quorate + " device list --reason planned --limit 5", ""},
		{quorate + " adapter back demo-south", ""},
	}
}
