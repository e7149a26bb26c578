package origins

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"quorate/clock"
	"quorate/origins/driver"
	quoratev1 "quorate/proto/quorate/v1"
)

// Health are the settings by which an origin is checked.
type Health struct {
	// Interval lies between two checks. Timeout bounds a check, and a question about a path.
	Interval, Timeout time.Duration
	// Failures is how many confirmed ones in a row make it unhealthy.
	Failures int
}

// DefaultHealth returns the settings for a type of origin.
func DefaultHealth(originType string) Health {
	h := Health{Interval: 30 * time.Second, Timeout: 5 * time.Second, Failures: 3}
	if originType == "local" {
		h.Failures = 1
	}
	return h
}

const (
	// confirmAfter lies between a failure and the check that makes it count.
	confirmAfter = time.Second
	// unhealthyAttempt is all the time that a read gives an unhealthy origin to answer.
	unhealthyAttempt = 2 * time.Second
	// avoidFor is how long a path that failed on an origin is read from others.
	avoidFor = time.Minute
	// MaxAvoidedPaths bounds those of one origin.
	MaxAvoidedPaths = 4096
	latencySamples  = 100
)

const (
	stateUnknown   = quoratev1.OriginState_ORIGIN_STATE_UNSPECIFIED
	stateHealthy   = quoratev1.OriginState_ORIGIN_STATE_HEALTHY
	stateDegraded  = quoratev1.OriginState_ORIGIN_STATE_DEGRADED
	stateUnhealthy = quoratev1.OriginState_ORIGIN_STATE_UNHEALTHY
)

// health is how this member sees an origin.
type health struct {
	// checkNow and suspect wake the checks: for a new round, or to confirm the failure of a read.
	checkNow, suspect chan struct{}

	mu sync.Mutex
	standing
	// asked are closed when the next round has ended.
	asked   []chan struct{}
	recent  []time.Duration
	avoided map[string]time.Time
}

// standing is what routes go by.
type standing struct {
	state    quoratev1.OriginState
	since    time.Time
	failures int
	problem  string
	samples  int
	p50, p95 time.Duration
}

func (h *health) init(enabled bool) {
	h.checkNow, h.suspect = make(chan struct{}, 1), make(chan struct{}, 1)
	h.since, h.avoided = time.Now(), make(map[string]time.Time)
	if !enabled {
		h.state = quoratev1.OriginState_ORIGIN_STATE_DISABLED
	}
}

func (h *health) now() standing {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.standing
}

func (o *origin) unhealthy() bool { return o.health.now().state == stateUnhealthy }

// patience is usual, but short for an unhealthy origin.
func (o *origin) patience(usual time.Duration) time.Duration {
	if o.unhealthy() {
		return min(usual, unhealthyAttempt)
	}
	return usual
}

// run checks the origin until it leaves the registry.
func (o *origin) run() {
	h := &o.health
	for suspected := false; o.ctx.Err() == nil; {
		h.mu.Lock()
		asked := h.asked
		h.asked = nil
		h.mu.Unlock()
		o.round(suspected)
		for _, c := range asked {
			close(c)
		}
		next := time.NewTimer(o.limits.Interval)
		suspected = false
		select {
		case <-next.C:
		case <-h.checkNow:
		case <-h.suspect:
			suspected = true
		case <-o.ctx.Done():
		}
		next.Stop()
	}
	if err := o.driver.Close(); err != nil {
		o.tree.config.Logger.Debug("closing an origin", "origin", o.id, "error", err)
	}
}

// round is a check, and its confirmation if it fails. A read that failed stands for the first.
func (o *origin) round(suspected bool) {
	var err error
	if !suspected {
		if err = o.check(); isFailure(err) {
			o.health.mu.Lock()
			o.health.problem = err.Error()
			o.health.mu.Unlock()
		}
	}
	if suspected || isFailure(err) {
		if clock.Sleep(o.ctx, confirmAfter) != nil {
			return
		}
		// Reads that failed up to now are confirmed by this check.
		select {
		case <-o.health.suspect:
		default:
		}
		err = o.check()
	}
	if o.ctx.Err() == nil {
		o.judge(err)
	}
}

func isFailure(err error) bool {
	var degraded *driver.Degraded
	return err != nil && !errors.As(err, &degraded)
}

func (o *origin) check() error {
	began := time.Now()
	err := o.bounded(o.ctx, o.limits.Timeout, func(ctx context.Context, _ func()) error { return o.driver.Check(ctx) })
	if !isFailure(err) {
		o.health.sample(time.Since(began))
	}
	return err
}

// judge counts the result of a round.
func (o *origin) judge(err error) {
	if denied := errors.Is(err, driver.ErrDenied); (denied || !isFailure(err)) && o.revoked.Swap(denied) != denied {
		o.tree.applying.Lock()
		o.tree.retain()
		o.tree.applying.Unlock()
	}
	h := &o.health
	h.mu.Lock()
	before := h.standing
	h.state, h.failures, h.problem = stateHealthy, 0, ""
	if err != nil {
		h.state, h.problem = stateDegraded, err.Error()
	}
	if isFailure(err) {
		if h.failures = before.failures + 1; h.failures >= o.limits.Failures {
			h.state = stateUnhealthy
		}
	} else if before.failures > 0 {
		clear(h.avoided) // It was the origin, not the paths.
	}
	if h.state != before.state {
		h.since = time.Now()
	}
	after := h.standing
	h.mu.Unlock()
	if after.state != before.state {
		level := slog.LevelInfo
		if err != nil {
			level = slog.LevelWarn
		}
		o.tree.config.Logger.Log(o.ctx, level, "origin is "+stateName(after.state), "origin", o.id, "error", after.problem)
	}
	if after.state != before.state || after.failures != before.failures {
		o.tree.announce()
	}
}

// report is told how a call for a path ended.
func (o *origin) report(path string, err error) {
	h := &o.health
	h.mu.Lock()
	defer h.mu.Unlock()
	if errors.Is(err, context.Canceled) {
		return
	}
	if err == nil || isFinal(err) && !errors.Is(err, driver.ErrCorrupt) {
		if h.failures > 0 {
			nudge(h.checkNow)
		}
		return
	}
	if h.forgive(); len(h.avoided) < MaxAvoidedPaths {
		h.avoided[path] = time.Now().Add(avoidFor)
	}
	if !isFinal(err) {
		nudge(h.suspect)
	}
}

// forgive drops the paths that were avoided for long enough. The caller holds h.mu.
func (h *health) forgive() {
	now := time.Now()
	maps.DeleteFunc(h.avoided, func(_ string, until time.Time) bool { return !now.Before(until) })
}

func (h *health) avoids(path string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	until, ok := h.avoided[path]
	return ok && time.Now().Before(until)
}

// sample adds a time to the first byte.
func (h *health) sample(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.recent) == latencySamples {
		h.recent = slices.Delete(h.recent, 0, 1)
	}
	h.recent = append(h.recent, d)
	sorted := slices.Sorted(slices.Values(h.recent))
	h.samples, h.p50, h.p95 = len(sorted), sorted[len(sorted)/2], sorted[(len(sorted)-1)*95/100]
}

// Check checks one origin now, or all if id is empty, at the same time. For one that hangs it waits
// for the first failure, and not for the end of its confirmation.
func (t *Tree) Check(ctx context.Context, id string) error {
	began, found := time.Now(), id == ""
	rounds := make(map[*origin]chan struct{})
	for _, o := range t.view.Load().origins {
		if id != "" && o.id != id {
			continue
		}
		if found = true; o.enabled {
			rounds[o] = make(chan struct{})
			o.health.mu.Lock()
			o.health.asked = append(o.health.asked, rounds[o])
			o.health.mu.Unlock()
			nudge(o.health.checkNow)
		}
	}
	if !found {
		return fmt.Errorf("%w: there is no origin %q", ErrNotFound, id)
	}
	for o, round := range rounds {
		limit := time.NewTimer(time.Until(began.Add(o.limits.Timeout + 2*confirmAfter)))
		select {
		case <-round:
		case <-limit.C:
		case <-o.ctx.Done():
		case <-ctx.Done():
		}
		limit.Stop()
	}
	return ctx.Err()
}

func stateName(state quoratev1.OriginState) string {
	switch state {
	case stateHealthy:
		return "healthy"
	case stateDegraded:
		return "degraded"
	case stateUnhealthy:
		return "unhealthy"
	default:
		return "not checked yet"
	}
}
