package devgroup

import (
	"context"
	"flag"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

var missed = flag.Int("missed", 200, "entries of 50 KB that the member of TestCatchUpAtTenMbit misses")

// TestCatchUpAtTenMbit has a member miss more than its line takes in one time-out, and then get a write that was made while it caught up.
func TestCatchUpAtTenMbit(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	binary, err := Built()
	must(err)
	ctx, cancel := context.WithTimeout(t.Context(), testLimit)
	defer cancel()
	var log Output
	// A snapshot would bring the member up to date in the end, whatever becomes of entries.
	noSnapshots := map[string]any{"storage": map[string]any{"snapshotEntries": 1 << 20}}
	w, err := StartWired(ctx, Options{Binary: binary, Data: t.TempDir(), BasePort: testkit.Ports(t), Log: &log}, noSnapshots)
	must(err)
	defer func() {
		if err := w.Stop(); err != nil || t.Failed() {
			t.Errorf("stopped: %v; the members said:\n%s", err, log.String())
		}
	}()
	conns, batches := dialAll(t, w.Members), 0
	create := func(partitions int) (revision uint64) {
		batches++
		request := &quoratev1.CreatePartitionsRequest{RequestId: fmt.Sprint("create-", batches), Placement: "rack-1"}
		for i := range partitions {
			request.Ids = append(request.Ids, fmt.Sprintf("%032d%032d", batches, i))
		}
		created, err := Ask(ctx, conns[:2], func(ctx context.Context, conn *grpc.ClientConn) (*quoratev1.CreatePartitionsResponse, error) {
			return quoratev1.NewPartitionServiceClient(conn).CreatePartitions(ctx, request)
		})
		must(err)
		return created.GetHeader().GetRevision()
	}
	revision := create(1)
	hasIt := func() bool {
		list, _ := quoratev1.NewPartitionServiceClient(conns[2]).ListPlacements(ctx, &quoratev1.ListPlacementsRequest{
			Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL},
		})
		return list.GetHeader().GetRevision() >= revision
	}
	must(waitUntil(ctx, "m3 has the first write", hasIt))
	must(w.Kill(ctx, "m3"))
	for range *missed {
		revision = create(760)
	}
	w.Raft["m3"].Narrow(10_000_000)
	began, before := time.Now(), batches
	must(w.Restart("m3"))
	latest := revision
	must(waitUntil(ctx, "m3 has what it missed", func() bool { latest = create(1); return hasIt() }))
	revision = latest
	must(waitUntil(ctx, "m3 has what came meanwhile", hasIt))
	t.Logf("caught up with %d entries in %v, during %d more writes", *missed, time.Since(began), batches-before)
}
