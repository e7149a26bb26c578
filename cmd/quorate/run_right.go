package main

import (
	"context"
	"syscall"
	"time"
)

// A program is dead runLease after a moment at which its member had the right. The next member's
// right begins later than that moment, and its program waits runWait, which is runLease with the
// margin for clocks and some time for the kill.
const (
	runPoll     = 200 * time.Millisecond
	runPatience = time.Second
	runLease    = 2 * time.Second
	runWait     = 2500 * time.Millisecond
)

// program is one run of what `quorate run` was given.
type program interface {
	signal(syscall.Signal)
	ended() <-chan struct{}
	// result is how it has ended.
	result() error
}

// runner keeps a program running while a member has the right to serve.
type runner struct {
	// ask returns for how long the member has had the right without a break, 0 if it doesn't have it.
	ask   func(context.Context) (time.Duration, error)
	start func() (program, error)
	say   func(string)
}

// run returns when ctx has ended, or the program has by itself.
func (r *runner) run(ctx context.Context) error {
	for {
		r.say("waiting for the right to serve")
		confirmed, ok := r.await(ctx)
		if !ok {
			return nil
		}
		r.say("has the right; starting the program")
		p, err := r.start()
		if err != nil {
			return err
		}
		confirmed, byItself := r.hold(ctx, p, confirmed)
		if !byItself {
			p.signal(syscall.SIGTERM)
			select {
			case <-p.ended():
			case <-time.After(time.Until(confirmed.Add(runLease))):
			}
		}
		p.signal(syscall.SIGKILL) // Also for what it has started.
		<-p.ended()
		if byItself {
			return p.result()
		}
		if ctx.Err() != nil {
			return nil
		}
		r.say("the right is gone, or not confirmed; the program has ended")
	}
}

// confirm asks once, and says whether the member has had the right for long enough. A right that
// was lost and came back between two questions is young again.
func (r *runner) confirm(ctx context.Context, deadline time.Time) (held bool, err error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	since, err := r.ask(ctx)
	return err == nil && since >= runWait && time.Now().Before(deadline), err
}

// await returns a time, not long ago, since which the member has had the right.
func (r *runner) await(ctx context.Context) (confirmed time.Time, ok bool) {
	for {
		asked := time.Now()
		if held, _ := r.confirm(ctx, asked.Add(runPatience)); held {
			return asked, true
		}
		if !sleep(ctx, runPoll) {
			return time.Time{}, false
		}
	}
}

// hold returns when the program has to end or has ended, with the last time of the right.
func (r *runner) hold(ctx context.Context, p program, confirmed time.Time) (_ time.Time, byItself bool) {
	for {
		select {
		case <-p.ended():
			return confirmed, true
		case <-ctx.Done():
			return confirmed, false
		case <-time.After(runPoll):
		}
		asked, deadline := time.Now(), confirmed.Add(runPatience)
		switch held, err := r.confirm(ctx, deadline); {
		case held:
			confirmed = asked
		case err == nil || !time.Now().Before(deadline):
			return confirmed, false
		}
	}
}
