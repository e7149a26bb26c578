package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"quorate/member"
	"quorate/node"
)

// localGroup runs all members in this process.
type localGroup struct {
	plan     *devPlan
	failures chan error
	watchers sync.WaitGroup
	ended    chan struct{}

	members []*member.Member
	logs    []*os.File
}

func newLocalGroup(plan *devPlan) *localGroup {
	return &localGroup{plan: plan, failures: make(chan error, len(plan.members)), ended: make(chan struct{})}
}

func (g *localGroup) failed() <-chan error { return g.failures }

func (g *localGroup) settled() {}

func (g *localGroup) start() error {
	paceCollector()
	for _, m := range g.plan.members {
		log, err := os.OpenFile(m.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return fmt.Errorf("log of %s: %w", m.ID, err)
		}
		g.logs = append(g.logs, log)
		running, err := member.Open(m.settings, buildVersion(), member.NewLogger(m.settings, log))
		if err != nil {
			return fmt.Errorf("member %s: %w", m.ID, err)
		}
		g.members = append(g.members, running)
		g.watchers.Go(func() {
			select {
			case err := <-running.Failed():
				if errors.Is(err, node.ErrRemoved) {
					// It ends, as its process would, and the others go on.
					ctx, cancel := context.WithTimeout(context.Background(), devStopLimit)
					defer cancel()
					if err = running.Stop(ctx); err == nil {
						return
					}
				}
				g.failures <- fmt.Errorf("member %s: %w", m.ID, err)
			case <-g.ended:
			}
		})
	}
	return nil
}

// stop stops the members at the same time: one by one, each would first hand its leadership to the next.
func (g *localGroup) stop() error {
	close(g.ended)
	g.watchers.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), devStopLimit)
	defer cancel()
	errs := make([]error, len(g.members))
	var stopping sync.WaitGroup
	for i, running := range g.members {
		if !running.Stopping() {
			stopping.Go(func() { errs[i] = running.Stop(ctx) })
		}
	}
	stopping.Wait()
	for _, log := range g.logs {
		errs = append(errs, log.Close())
	}
	return errors.Join(errs...)
}
