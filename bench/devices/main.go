// Command devices measures adapters and devices: reports, registration and an outage through three
// processes whose log stores really sync, and heap, search and snapshots of a state in this process.
// It prints lines
//
//	RESULT name value unit
//
// and exits with 1 where a floor is missed, with 2 where something could not be measured.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const adapterName = "bench"

type options struct {
	quorate, data string
	port          int
	// registered devices are timed and reported on; all are there for the outage and in the state.
	registered, all int
	// pace is the edges per second beside which other commits are timed.
	pace     int
	duration time.Duration
}

func main() {
	o := options{registered: 100_000, all: 1_000_000, pace: 50_000, duration: 6 * time.Second}
	flag.StringVar(&o.quorate, "quorate", "bin/quorate", "the binary to measure")
	flag.StringVar(&o.data, "data", "bin", "a folder on the disk to measure; each run makes a folder of its own inside and removes it")
	flag.IntVar(&o.port, "base-port", 17700, "where the members' ports begin")
	quick := flag.Bool("quick", false, "small numbers, to see that it works: nothing is held against a floor")
	flag.Parse()
	if *quick {
		o.registered, o.all, o.pace, o.duration = 8000, 20_000, 5000, time.Second
	}
	t := &table{out: os.Stdout, judge: !*quick}
	if err := run(o, t); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	if t.missed {
		os.Exit(1)
	}
}

func run(o options, t *table) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for _, store := range []string{"bolt", "wal"} {
		if err := measureGroup(ctx, o, t, store); err != nil {
			return fmt.Errorf("%s: %w", store, err)
		}
	}
	return errors.Join(measureState(o, t), ctx.Err())
}

func deviceID(i int) string { return fmt.Sprintf("plant-7/device-%07d", i) }

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// bound is what a result has to be, or with aim, what it should be.
type bound struct {
	limit      float64
	least, aim bool
}

// table prints results and holds them against their bounds.
type table struct {
	out           io.Writer
	judge, missed bool
}

func (t *table) result(name string, value float64, unit string, bounds ...bound) {
	_, _ = fmt.Fprintf(t.out, "RESULT %s %.1f %s\n", name, value, unit)
	for _, b := range bounds {
		if !t.judge || b.least && value >= b.limit || !b.least && value <= b.limit {
			continue
		}
		kind := "aim"
		if !b.aim {
			kind, t.missed = "floor", true
		}
		_, _ = fmt.Fprintf(t.out, "MISSED %s: its %s is %.0f %s\n", name, kind, b.limit, unit)
	}
}
