package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"quorate/fsm"
	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// abortParallel is how many aborts are under way at a time: each may wait for gate leases.
	abortParallel = 64
	// maxAbortRequestID leaves room in a request id for a partition's id and epoch.
	maxAbortRequestID = fsm.MaxRequestIDBytes - fsm.MaxIDBytes - 22
)

// abortion gives migrations up.
type abortion struct {
	o *options
	changeFlags
	confirmation
	search      migrationSearch
	file        string
	all, dryRun bool
}

func newPartitionAbort(o *options) *cobra.Command {
	a := &abortion{o: o}
	cmd := &cobra.Command{
		Use:   "abort [ID…]",
		Short: "Give migrations up: the old placement is the only owner, and writes go on there",
		Long: `One ID is aborted at once. Several, or those that --contains, --placement, --phase or --all find, are listed first and aborted after a confirmation.
Each is aborted only at the epoch that was listed: one that has moved on meanwhile is left alone and named, and the exit code is 3.`,
		Example: `  quorate partition abort tank-1
  quorate partition abort --placement rack-8 --phase cutover --dry-run
  quorate partition abort --all --yes`,
		ValidArgsFunction: o.completeMigrating,
	}
	a.changeFlags.add(cmd)
	a.confirmation.add(cmd)
	a.search.add(o, cmd)
	addIDFileFlag(cmd, &a.file)
	cmd.Flags().BoolVar(&a.all, "all", false, "abort every migration")
	cmd.Flags().BoolVar(&a.dryRun, "dry-run", false, "list what would be aborted, and change nothing")
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		// An empty variable of a script must not widen what is aborted.
		for _, name := range []string{"contains", "placement", "phase"} {
			if flag := cmd.Flag(name); flag.Changed && flag.Value.String() == "" {
				return fmt.Errorf("--%s: is empty; give a value, or leave it out", name)
			}
		}
		if len(arguments) != 1 || a.file != "" || a.all || a.dryRun || a.search != (migrationSearch{}) {
			return a.many(cmd.Context(), arguments)
		}
		return transition(o, func(client quoratev1.PartitionServiceClient, id string) (moved, error) {
			return client.AbortMigration(cmd.Context(), &quoratev1.AbortMigrationRequest{RequestId: id, Partition: arguments[0], ExpectedEpoch: a.expect, Note: a.note})
		})
	}
	return cmd
}

// check finds what is wrong whatever the group says, and returns the ids that were named.
func (a *abortion) check(arguments []string) ([]string, error) {
	named, searched := len(arguments) > 0 || a.file != "", a.search != (migrationSearch{})
	switch {
	case !named && !searched && !a.all:
		return nil, errors.New("ID: missing; name partitions, or give --contains, --placement, --phase or --all")
	case a.all && (named || searched):
		return nil, errors.New("--all: aborts every migration; leave it out to abort only those that are named or found")
	case named && searched:
		return nil, errors.New("ID: name partitions, or find them by --contains, --placement and --phase; not both")
	case a.expect != 0:
		return nil, errors.New("--expect-epoch: is for aborting one ID at once; what is listed is bound to its epoch anyway")
	case len(a.note) > maxNote:
		return nil, fmt.Errorf("--note: at most %d bytes, got %d", maxNote, len(a.note))
	case len(a.o.requestID) > maxAbortRequestID:
		return nil, fmt.Errorf("--request-id: at most %d characters for several partitions, got %d", maxAbortRequestID, len(a.o.requestID))
	case named:
		return readIDs(a.o.std.in, arguments, a.file)
	}
	return nil, nil
}

// many lists migrations, asks, and aborts what was listed.
func (a *abortion) many(ctx context.Context, arguments []string) error {
	ids, err := a.check(arguments)
	if err != nil {
		return err
	}
	filter, err := a.search.filter()
	if err != nil {
		return err
	}
	return a.o.partition(func(client quoratev1.PartitionServiceClient) error {
		found, err := findMigrations(ctx, client, nil, filter)
		if err != nil {
			return err
		}
		if ids != nil {
			if found.Partitions, err = onlyNamed(found.GetPartitions(), ids); err != nil {
				return err
			}
		}
		listed := urgentFirst(found.GetPartitions())
		if a.dryRun || len(listed) > 0 && a.o.output == outputTable {
			if err := a.o.show(found, func(p *printer) { printMigrations(p, listed...) }); err != nil || a.dryRun {
				return err
			}
		}
		if len(listed) > 0 {
			if err := a.ask(a.o, fmt.Sprintf("abort %d of the migrations", len(listed))); err != nil {
				return err
			}
		}
		return a.report(abortAll(ctx, client, listed, a.o.newRequestID(), a.note), len(listed))
	})
}

// onlyNamed leaves the migrations of these partitions, all of which have to have one.
func onlyNamed(all []*quoratev1.Partition, ids []string) ([]*quoratev1.Partition, error) {
	missing := make(map[string]bool, len(ids))
	for _, id := range ids {
		missing[id] = true
	}
	all = slices.DeleteFunc(all, func(p *quoratev1.Partition) bool { return !missing[p.GetId()] })
	for _, p := range all {
		delete(missing, p.GetId())
	}
	if len(missing) > 0 {
		return nil, &serverError{fmt.Errorf("nothing was aborted, since these don't migrate: %s", someOf(sortedKeys(missing)))}
	}
	return all, nil
}

func someOf(ids []string) string { return input.Clip(strings.Join(ids, ", "), input.MaxParserText) }

// aborts is what became of many aborts.
type aborts struct {
	aborted, movedOn []string
	// stale is the refusal of one that moved on, and failure what ended the others.
	stale, failure error
}

// abortAll aborts each at the epoch that it has here. After a failure or an interruption it begins no more, and lets those under way end.
func abortAll(ctx context.Context, client quoratev1.PartitionServiceClient, listed []*quoratev1.Partition, request, note string) aborts {
	result := aborts{aborted: []string{}, movedOn: []string{}}
	var mu sync.Mutex
	var running sync.WaitGroup
	room := make(chan struct{}, abortParallel)
	going, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for _, p := range listed {
		if room <- struct{}{}; going.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-room }()
			_, err := client.AbortMigration(context.WithoutCancel(ctx), &quoratev1.AbortMigrationRequest{
				RequestId: fmt.Sprintf("%s/%s/%d", request, p.GetId(), p.GetEpoch()), Partition: p.GetId(), ExpectedEpoch: p.GetEpoch(), Note: note,
			})
			mu.Lock()
			defer mu.Unlock()
			switch reason := reasonOf(err); {
			case err == nil:
				result.aborted = append(result.aborted, p.GetId())
			case reason == fsm.ReasonStaleEpoch, reason == fsm.ReasonNotMigrating, reason == fsm.ReasonUnknownPartition:
				result.movedOn, result.stale = append(result.movedOn, p.GetId()), err
			default:
				stop(err)
			}
		})
	}
	running.Wait()
	slices.Sort(result.aborted)
	slices.Sort(result.movedOn)
	if result.failure = context.Cause(going); ctx.Err() != nil {
		result.failure = ctx.Err()
	}
	return result
}

func (a *abortion) report(result aborts, listed int) error {
	err := a.o.showPlain(map[string]any{"listed": listed, "aborted": result.aborted, "movedOn": result.movedOn}, func(p *printer) {
		if listed == 0 {
			p.line("no migration matches: there is nothing to abort")
			return
		}
		p.line("aborted %d of %d migrations", len(result.aborted), listed)
	})
	if len(result.movedOn) > 0 {
		a.o.say("left alone, since they moved on after they were listed: %s", someOf(result.movedOn))
	}
	switch {
	case err != nil:
		return err
	case result.failure != nil:
		a.o.say("what still migrates is listed by: %s partition migrations", commandName())
		return result.failure
	}
	return result.stale
}
