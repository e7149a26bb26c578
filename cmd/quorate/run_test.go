package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"quorate/clock"
	"quorate/testkit"
)

// stubborn is a program that ends only when it is killed.
type stubborn struct {
	done chan struct{}
	kill func()
}

func (p *stubborn) ended() <-chan struct{} { return p.done }
func (p *stubborn) result() error          { return nil }
func (p *stubborn) signal(s syscall.Signal) {
	if s == syscall.SIGKILL {
		p.kill()
	}
}

// TestRunNeverRunsTwice moves the right between two members at random. Their answers are slow, fail
// or never come.
func TestRunNeverRunsTwice(t *testing.T) {
	if runWait < clock.Longest(runLease) {
		t.Fatalf("runWait %v has no margin for clocks", runWait)
	}
	testkit.Bubble(t, func(t *testing.T) {
		type right struct {
			member uint64
			since  time.Time
		}
		var holder atomic.Pointer[right]
		var running, starts atomic.Int64
		holder.Store(&right{since: time.Now()})
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		for member := range uint64(2) {
			random := rand.New(rand.NewPCG(member, 1))
			r := &runner{say: func(string) {}}
			r.ask = func(ctx context.Context) (held time.Duration, err error) {
				if h := holder.Load(); h.member == member {
					held = time.Since(h.since)
				}
				if random.IntN(10) == 0 && (!sleep(ctx, time.Duration(random.IntN(2000))*time.Millisecond) || random.IntN(2) == 0) {
					return 0, errors.New("no answer")
				}
				return held, nil
			}
			r.start = func() (program, error) {
				if starts.Add(1); running.Add(1) > 1 {
					t.Error("the program runs twice")
				}
				p := &stubborn{done: make(chan struct{})}
				p.kill = sync.OnceFunc(func() { running.Add(-1); close(p.done) })
				return p, nil
			}
			all.Go(func() { _ = r.run(ctx) })
		}
		random := rand.New(rand.NewPCG(7, 7))
		for move := range uint64(500) {
			time.Sleep(time.Duration(random.IntN(8000)) * time.Millisecond)
			holder.Store(&right{member: move % 2, since: time.Now()})
		}
		cancel()
		all.Wait()
		if starts.Load() < 250 || running.Load() != 0 {
			t.Errorf("%d starts, and %d still run", starts.Load(), running.Load())
		}
	})
}

func TestRunEndsWithItsProgram(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ran")
	r := &runner{
		say: func(string) {}, ask: func(context.Context) (time.Duration, error) { return time.Hour, nil },
		start: func() (program, error) {
			return startProgram([]string{"sh", "-c", `echo >>"$0"; exit 7`, file}, streams{})
		},
	}
	if err := r.run(t.Context()); err == nil || !strings.Contains(err.Error(), "exit status 7") {
		t.Errorf("it ended with %v", err)
	}
	if ran, err := os.ReadFile(file); err != nil || len(ran) != 1 {
		t.Errorf("it ran %d times: %v", len(ran), err)
	}
}
