package folder

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"quorate/origins/driver"
)

// A call hangs once one of its steps in the kernel has taken this long. That its caller has left
// is not enough, as the loser of a hedged read leaves at once.
const (
	hangsAfter          = 10 * time.Second
	abandonedHangsAfter = time.Second
)

var errClosed = fmt.Errorf("%w: the driver is closed", driver.ErrUnreachable)

// gate runs calls into the kernel, which no context can end, in goroutines that their callers can
// leave behind. It bounds how many there are, as each that hangs costs a thread.
type gate struct {
	slots  chan struct{}
	closed context.Context
	close  context.CancelFunc

	mu      sync.Mutex
	hanging int
	stuck   chan struct{} // Closed while all slots hang.
}

func newGate(calls int) *gate {
	g := &gate{slots: make(chan struct{}, calls), stuck: make(chan struct{})}
	g.closed, g.close = context.WithCancel(context.Background())
	return g
}

// ended says why a call is not to go on, if so.
func (g *gate) ended(ctx context.Context) error {
	if g.closed.Err() != nil {
		return errClosed
	}
	return ctx.Err()
}

// enter waits for a slot, unless all hang.
func (g *gate) enter(ctx context.Context) error {
	if err := g.ended(ctx); err != nil {
		return err
	}
	g.mu.Lock()
	stuck := g.stuck
	g.mu.Unlock()
	select {
	case g.slots <- struct{}{}:
		return nil
	case <-stuck:
		return fmt.Errorf("%w: all %d calls into the directory hang", driver.ErrUnreachable, cap(g.slots))
	case <-ctx.Done():
		return ctx.Err()
	case <-g.closed.Done():
		return errClosed
	}
}

// call is the goroutine that does the work of one run.
type call struct {
	gate  *gate
	ctx   context.Context
	toRun chan func() error
	goOn  chan struct{}
	left  chan struct{} // Closed when the caller has returned.

	// Under gate.mu:
	step     time.Time // When the step in the kernel began. Zero without a slot.
	patience time.Duration
	timer    *time.Timer
	hangs    bool
}

// errLeft ends the work of a call whose caller has returned. Nobody sees it.
var errLeft = errors.New("the caller has left")

// run does work in a slot. The work may outlive run, so it reaches the caller's arguments only by
// call.hand, and its other results count only if run returns nil.
func (g *gate) run(ctx context.Context, work func(*call) error) error {
	if err := g.enter(ctx); err != nil {
		return err
	}
	c := &call{
		gate: g, ctx: ctx, patience: hangsAfter,
		toRun: make(chan func() error), goOn: make(chan struct{}), left: make(chan struct{}),
	}
	defer c.leave()
	done := make(chan error, 1)
	c.setStep(time.Now())
	go func() {
		err := work(c)
		c.release()
		done <- err
	}()
	for {
		select {
		case err := <-done:
			return err
		case f := <-c.toRun:
			if err := f(); err != nil {
				return err
			}
			if err := g.enter(ctx); err != nil {
				return err
			}
			c.goOn <- struct{}{}
		case <-ctx.Done():
			return ctx.Err()
		case <-g.closed.Done():
			return errClosed
		}
	}
}

// hand has the caller's goroutine run f. The slot is free meanwhile, so that a slow client holds
// up no other. After an error the work only closes its files, for which it has a slot again.
func (c *call) hand(f func() error) error {
	c.release()
	defer func() { c.setStep(time.Now()) }()
	select {
	case c.toRun <- f:
		select {
		case <-c.goOn:
			return nil
		case <-c.left:
		}
	case <-c.left:
	}
	c.gate.slots <- struct{}{}
	return errLeft
}

// next begins another step, unless the caller has left.
func (c *call) next() error {
	c.setStep(time.Now())
	return c.gate.ended(c.ctx)
}

func (c *call) release() {
	c.setStep(time.Time{})
	<-c.gate.slots
}

func (c *call) setStep(began time.Time) {
	c.judge(func() { c.step = began })
}

func (c *call) leave() {
	close(c.left)
	c.judge(func() { c.patience = abandonedHangsAfter })
}

// judge makes a change, decides whether the call hangs, and looks again when it would.
func (c *call) judge(change func()) {
	g := c.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	change()
	remaining := c.patience - time.Since(c.step)
	switch {
	case c.timer == nil:
		c.timer = time.AfterFunc(remaining, func() { c.judge(func() {}) })
	case c.step.IsZero() || remaining <= 0:
		c.timer.Stop()
	default:
		c.timer.Reset(remaining)
	}
	hangs := !c.step.IsZero() && remaining <= 0
	switch {
	case hangs && !c.hangs:
		if g.hanging++; g.hanging == cap(g.slots) {
			close(g.stuck)
		}
	case !hangs && c.hangs:
		if g.hanging == cap(g.slots) {
			g.stuck = make(chan struct{})
		}
		g.hanging--
	}
	c.hangs = hangs
}
