package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// callers report at once, each on devices of its own, and wait for each answer.
	callers = 4
	// commitEvery is the pause between two of the other commits.
	commitEvery = 10 * time.Millisecond
	// settled is how long no ServiceLevel must have changed before a measurement begins.
	settled = 2 * time.Second
)

func (g *group) measureReports(ctx context.Context, t *table, store string) error {
	before, err := g.settle(ctx)
	if err != nil {
		return err
	}
	rate, err := g.storm(ctx, 0)
	if err != nil {
		return err
	}
	wanted := bound{limit: 50_000, least: true}
	if store == "wal" {
		wanted = bound{limit: 100_000, least: true, aim: true}
	}
	t.result("edges_per_second_"+store, rate, "edges/s", wanted)

	var p99 time.Duration
	var failure error
	var wg sync.WaitGroup
	wg.Go(func() { p99, failure = g.otherCommits(ctx) })
	rate, err = g.storm(ctx, g.pace)
	wg.Wait()
	if err := errors.Join(err, failure); err != nil {
		return err
	}
	// A p99 beside much less than the pace would be that of an easier case.
	t.result("paced_edges_per_second_"+store, rate, "edges/s", bound{limit: 0.95 * float64(g.pace), least: true})
	t.result("other_commit_p99_"+store, millis(p99), "ms", bound{limit: 100})
	after, err := g.levelChanges(ctx)
	if err == nil {
		t.result("service_level_changes_"+store, float64(after-before), "changes", bound{limit: 0})
	}
	return err
}

// levelChanges counts the changes of all servers' ServiceLevels so far.
func (g *group) levelChanges(ctx context.Context) (n uint64, err error) {
	answer, err := quoratev1.NewServingServiceClient(g.leader).ListLevelChanges(ctx, &quoratev1.ListLevelChangesRequest{Limit: 1000})
	newest := map[string]uint64{}
	for _, c := range answer.GetChanges() {
		newest[c.GetServer()] = max(newest[c.GetServer()], c.GetNumber())
	}
	for _, number := range newest {
		n += number
	}
	return n, err
}

// settle waits until the servers have reached their levels, and returns levelChanges.
func (g *group) settle(ctx context.Context) (uint64, error) {
	for before := uint64(0); ; time.Sleep(settled) {
		now, err := g.levelChanges(ctx)
		if err != nil || now > 0 && now == before {
			return now, err
		}
		before = now
	}
}

// storm reports at a pace, or with 0 as fast as the group takes it, and returns the edges per second.
func (g *group) storm(ctx context.Context, pace int) (float64, error) {
	var edges, begun atomic.Int64
	var failures [callers]error
	var wg sync.WaitGroup
	began := time.Now()
	for caller := range callers {
		wg.Go(func() {
			for failures[caller] == nil && time.Since(began) < g.duration {
				if pace > 0 {
					time.Sleep(time.Until(began.Add(time.Duration(begun.Add(fsm.MaxDeviceBatch)) * time.Second / time.Duration(pace))))
				}
				failures[caller] = g.report(ctx, caller)
				edges.Add(fsm.MaxDeviceBatch)
			}
		})
	}
	wg.Wait()
	return float64(edges.Load()) / time.Since(began).Seconds(), errors.Join(failures[:]...)
}

// report sends a caller's next batch, and fails unless all of it went through the log. Its passes
// over its devices say in turn: NONE, COMPLETE, heartbeat lost, heartbeat restored.
func (g *group) report(ctx context.Context, caller int) (err error) {
	batches := g.registered / callers / fsm.MaxDeviceBatch
	pass, first := g.sent[caller]/batches%4, (caller*batches+g.sent[caller]%batches)*fsm.MaxDeviceBatch
	g.sent[caller]++
	var answer interface {
		GetResult() *quoratev1.ReportResult
	}
	if devices := quoratev1.NewDeviceServiceClient(g.leader); pass < 2 {
		level := [...]quoratev1.TrustLevel{quoratev1.TrustLevel_TRUST_LEVEL_NONE, quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE}[pass]
		request := &quoratev1.ReportLevelsRequest{Adapter: adapterName}
		for i := range fsm.MaxDeviceBatch {
			request.Reports = append(request.Reports, &quoratev1.LevelReport{Id: deviceID(first + i), Level: level})
		}
		answer, err = devices.ReportLevels(ctx, request)
	} else {
		request := &quoratev1.ReportHeartbeatsRequest{Adapter: adapterName}
		for i := range fsm.MaxDeviceBatch {
			request.Reports = append(request.Reports, &quoratev1.HeartbeatReport{Id: deviceID(first + i), Lost: pass == 2})
		}
		answer, err = devices.ReportHeartbeats(ctx, request)
	}
	if edges := answer.GetResult().GetEdges(); err == nil && edges != fsm.MaxDeviceBatch {
		return fmt.Errorf("%d of %d reports were edges", edges, fsm.MaxDeviceBatch)
	}
	return err
}

// otherCommits commits a command of another resource again and again, one that moves no
// ServiceLevel, and returns the 99th percentile of its latency.
func (g *group) otherCommits(ctx context.Context) (time.Duration, error) {
	var latencies []time.Duration
	var revision uint64
	for began := time.Now(); time.Since(began) < g.duration; time.Sleep(commitEvery) {
		sent := time.Now()
		answer, err := quoratev1.NewMaintenanceServiceClient(g.leader).SetMaintenance(ctx, &quoratev1.SetMaintenanceRequest{RequestId: rand.Text(), Server: "m2"})
		if err != nil {
			return 0, err
		}
		if answer.GetHeader().GetRevision() <= revision {
			return 0, errors.New("SetMaintenance was answered without a commit")
		}
		revision, latencies = answer.GetHeader().GetRevision(), append(latencies, time.Since(sent))
	}
	slices.Sort(latencies)
	return latencies[(len(latencies)-1)*99/100], nil
}
