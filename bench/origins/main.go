// Command origins measures the data plane of one real member without TLS: reads from its cache, a
// check of many origins, and a walk through a large tree. Beside it runs `rclone serve http` on a
// union of the same two directories. It prints lines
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
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// partLimit ends a part whose servers have stopped answering.
const partLimit = 15 * time.Minute

type options struct {
	quorate, data, parts string
	port                 int
	// size is that of the cached file, which is read rounds times, and begun firstBytes times.
	size               int64
	rounds, firstBytes int
	origins            int
	// The tree has directories of as many entries each.
	directories int
}

func main() {
	o := options{size: 1 << 30, rounds: 7, firstBytes: 500, origins: 200, directories: 1000}
	flag.StringVar(&o.quorate, "quorate", "bin/quorate", "the binary to measure")
	flag.StringVar(&o.data, "data", "bin", "a folder on the disk to measure, with 4 GB free; each part makes a folder of its own inside and removes it")
	flag.StringVar(&o.parts, "parts", "cache,check,tree", "what to measure")
	flag.IntVar(&o.port, "base-port", 17800, "where the ports of the member and of rclone begin")
	quick := flag.Bool("quick", false, "small numbers, to see that it works: nothing is held against a floor")
	flag.Parse()
	if *quick {
		o.size, o.rounds, o.firstBytes, o.origins, o.directories = 64<<20, 3, 50, 20, 100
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

func run(o options, t *table) (err error) {
	parts := map[string]func(context.Context, *site) error{"cache": measureCache, "check": measureCheck, "tree": measureTree}
	names := strings.Split(o.parts, ",")
	if slices.ContainsFunc(names, func(name string) bool { return parts[name] == nil }) {
		return fmt.Errorf("-parts %s: give some of cache, check and tree, with commas", o.parts)
	}
	if o.data, err = filepath.Abs(o.data); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for _, name := range names {
		s := &site{options: o, table: t}
		if s.dir, err = os.MkdirTemp(o.data, "bench-origins-"); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, partLimit)
		err = errors.Join(parts[name](ctx, s), s.close())
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w\n%s", name, err, &s.printed)
		}
	}
	return nil
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// floor is what a result has to be: at least its limit, or else at most.
type floor struct {
	limit float64
	least bool
}

// table prints results and holds them against their floors.
type table struct {
	out           io.Writer
	judge, missed bool
}

func (t *table) result(name string, value float64, unit string, floors ...floor) {
	_, _ = fmt.Fprintf(t.out, "RESULT %s %.2f %s\n", name, value, unit)
	for _, f := range floors {
		if holds := f.least && value >= f.limit || !f.least && value <= f.limit; t.judge && !holds {
			t.missed = true
			_, _ = fmt.Fprintf(t.out, "MISSED %s: its floor is %g %s\n", name, f.limit, unit)
		}
	}
}
