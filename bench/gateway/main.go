// Command gateway measures a client's reads, writes and subscriptions through members, beside the
// same client directly at the source, and what a client with one URL sees of fail-overs. It prints
// lines
//
//	RESULT name value unit
//
// Names that begin with "direct_" are of the client at the source. The "blind_client" is node-opcua as
// it comes; the "eager_client" is the same without its pause before a reconnect. Processor time and memory are
// those of one process. Client, source and members share the machine, so compare figures of one run.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

// options is what the flags say.
type options struct {
	quorate, data, only string
	port, tags, rounds  int
	duration            time.Duration
	source              bool
}

func main() {
	var o options
	flag.StringVar(&o.quorate, "quorate", "bin/quorate", "the binary to measure")
	flag.StringVar(&o.data, "data", "bin", "a folder; each run makes a folder of its own inside and removes it")
	flag.StringVar(&o.only, "only", "", "measure nothing but calls, tags or blind")
	flag.IntVar(&o.port, "base-port", 17800, "where the ports begin")
	flag.IntVar(&o.tags, "tags", 100_000, "how many tags change each second")
	flag.IntVar(&o.rounds, "rounds", 20, "how often the Primary is killed, cut off, paused and drained")
	flag.DurationVar(&o.duration, "duration", 10*time.Second, "how long each subscription is measured")
	flag.BoolVar(&o.source, "source", false, "be the source, until standard input ends")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, o options) (err error) {
	if o.source {
		return beSource(o)
	}
	if o.rounds < 1 {
		return errors.New("-rounds: must be 1 or more")
	}
	if o.quorate, err = filepath.Abs(o.quorate); err != nil {
		return err
	}
	if o.data, err = filepath.Abs(o.data); err != nil {
		return err
	}
	if o.data, err = os.MkdirTemp(o.data, "bench-gateway-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.data)) }()
	parts := []struct {
		name    string
		measure func(context.Context, options) error
	}{{"calls", measureCalls}, {"tags", measureTags}, {"blind", measureBlind}}
	err = fmt.Errorf("-only: %q is none of calls, tags and blind", o.only)
	for _, part := range parts {
		if o.only != "" && o.only != part.name {
			continue
		}
		if err = part.measure(ctx, o); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return err
}

func result(name string, value float64, unit string) {
	fmt.Printf("RESULT %s %.2f %s\n", name, value, unit)
}
