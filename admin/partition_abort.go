package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	abortManyPath = partitionPath + "/abort"
	// allParam asks for all that the search finds. Without it nothing is aborted but what was picked.
	allParam = "all"
	// shownField has the migrations that the plan listed, each as ID@EPOCH.
	shownField = "shown"
	// maxAborted is the most that one form lists and aborts.
	maxAborted = 1000
	// abortParallel is how many aborts are under way at a time: each may wait for gate leases.
	abortParallel = 64
	// maxNamed is how many partitions a sentence names.
	maxNamed = 5
)

// abortManyChange gives up the migrations that were selected, or that a search finds. It aborts what its plan listed, at the epochs that it listed, and
// does not search again.
var abortManyChange = change{
	pattern: abortManyPath, params: slices.Concat([]string{allParam}, searchParams, pickParams()),
	method: quoratev1.PartitionService_AbortMigration_FullMethodName,
	plan:   planAbortMany, make: makeAbortMany,
}

// pickParam names the box of a row of the list, whose value is the partition's id.
func pickParam(row int) string { return "pick" + strconv.Itoa(row) }

func pickParams() (names []string) {
	for row := range listedMigrations {
		names = append(names, pickParam(row))
	}
	return names
}

// abortList is what is to be aborted.
type abortList struct {
	Migrations []*quoratev1.Partition
	InCutover  int
	// More is how many were found beyond those; Gone are selected ones that don't migrate any more.
	More uint64
	Gone []string
	// Unselected says that nothing was asked for.
	Unselected bool
	Shown      string
}

func planAbortMany(ctx context.Context, r *reader) (plan, error) {
	choose := r.picked
	if r.arguments[allParam] != "" {
		choose = r.foundAll
	}
	list, words, err := choose(ctx)
	if err != nil {
		return plan{}, err
	}
	var shown []string
	for _, p := range list.Migrations {
		shown = append(shown, fmt.Sprintf("%s@%d", p.GetId(), p.GetEpoch()))
		if p.GetPhase() == quoratev1.PartitionPhase_PARTITION_PHASE_CUTOVER {
			list.InCutover++
		}
	}
	list.Shown = strings.Join(shown, " ")
	made := plan{Title: "Abort migrations", Template: "migration.abortMany", Data: list, Back: root + partitionPath, Wide: true, Danger: true}
	if len(shown) > 0 {
		made.Button, made.Inputs = "Abort "+migrationsText(len(shown)), "migration.abortInputs"
		made.Command = commandLine(append([]string{"partition", "abort"}, words...)...)
	}
	return made, nil
}

func migrationsText(n int) string { return count(uint64(n)) + plural(n, " migration", " migrations") }

// foundAll is what the search finds, and the words that ask the command line for the same.
func (r *reader) foundAll(ctx context.Context) (list abortList, words []string, err error) {
	search, err := migrationSearch(r.arguments, maxAborted)
	if err != nil {
		return list, nil, err
	}
	p, err := r.partitions(ctx, &quoratev1.PartitionSelection{Placement: r.arguments["placement"], MigrationSearch: search})
	if err != nil {
		return list, nil, err
	}
	list.Migrations = p.found.GetMigrations()
	list.More = p.found.GetFoundMigrations() - uint64(len(list.Migrations))
	for _, name := range searchParams {
		if value := searchText(r.arguments[name]); value != "" {
			words = append(words, "--"+name, value)
		}
	}
	if words == nil {
		words = []string{"--all"}
	}
	return list, words, nil
}

// picked is foundAll for those whose boxes were ticked.
func (r *reader) picked(ctx context.Context) (list abortList, ids []string, err error) {
	for _, name := range pickParams() {
		id := r.arguments[name]
		if id == "" || slices.Contains(ids, id) {
			continue
		}
		answer, err := r.partitionClient().GetPartition(ctx, &quoratev1.GetPartitionRequest{Read: r.local(), Partition: id})
		switch {
		case err != nil && status.Code(err) != codes.NotFound:
			return list, nil, err
		case answer.GetPartition().GetMigration() == nil:
			list.Gone = append(list.Gone, id)
		default:
			list.Migrations, ids = append(list.Migrations, answer.GetPartition()), append(ids, id)
		}
	}
	list.Unselected = len(ids)+len(list.Gone) == 0
	return list, ids, nil
}

// abortRequests reads what the plan listed.
func abortRequests(o order) ([]*quoratev1.AbortMigrationRequest, error) {
	shown := strings.Fields(o.form.Get(shownField))
	if len(shown) == 0 || len(shown) > maxAborted {
		return nil, invalid(shownField, "must list 1 to "+migrationsText(maxAborted))
	}
	var requests []*quoratev1.AbortMigrationRequest
	for _, entry := range shown {
		id, text, _ := strings.Cut(entry, "@")
		epoch, err := strconv.ParseUint(text, 10, 64)
		if err != nil || epoch == 0 || !idForm.MatchString(id) {
			return nil, invalid(shownField, "must list each migration as ID@EPOCH")
		}
		requests = append(requests, &quoratev1.AbortMigrationRequest{
			RequestId: fmt.Sprintf("%s/%s/%d", o.id, id, epoch), Partition: id, ExpectedEpoch: epoch, Note: o.form.Get(noteField),
		})
	}
	return requests, nil
}

func makeAbortMany(ctx context.Context, r *reader, o order) (done, error) {
	requests, err := abortRequests(o)
	if err != nil {
		return done{}, err
	}
	var (
		mu       sync.Mutex
		running  sync.WaitGroup
		aborted  int
		movedOn  []string
		revision uint64
	)
	room := make(chan struct{}, abortParallel)
	going, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for _, request := range requests {
		if room <- struct{}{}; going.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-room }()
			answer, err := r.partitionClient().AbortMigration(ctx, request)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				aborted++
				revision = max(revision, answer.GetHeader().GetRevision())
			case slices.Contains([]string{reasonStaleEpoch, "NOT_MIGRATING", "UNKNOWN_PARTITION"}, pageErrorOf(err).Reason):
				movedOn = append(movedOn, request.GetPartition())
			default:
				stop(err)
			}
		})
	}
	running.Wait()
	sofar := fmt.Sprintf("Aborted %s of %s.", count(uint64(aborted)), migrationsText(len(requests)))
	switch failure := context.Cause(going); {
	case failure != nil && aborted == 0:
		return done{}, failure
	case failure != nil:
		// Without its reason, by which the page would say that nothing was changed.
		return done{}, status.Errorf(status.Code(failure), "%s Then: %s", sofar, status.Convert(failure).Message())
	case len(movedOn) > 0:
		slices.Sort(movedOn)
		names := strings.Join(movedOn[:min(len(movedOn), maxNamed)], ", ")
		if more := len(movedOn) - maxNamed; more > 0 {
			names += fmt.Sprintf(" and %d more", more)
		}
		return done{}, status.Errorf(codes.Aborted, "%s Left alone, since they moved on after they were listed: %s. Below is what is left.", sofar, names)
	}
	return done{text: "Aborted " + migrationsText(aborted) + ": writes go on at the old placements.", revision: revision, back: root + partitionPath}, nil
}
