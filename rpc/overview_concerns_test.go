package rpc

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestACutoverIsStuckSomeTimeAfterItsBarrier(t *testing.T) {
	t.Parallel()
	h, partitions := openPartitions(t, Limits{}, "p1", "p2", "p3", "p4")
	ctx, short := testContext(t), durationpb.New(100*time.Millisecond)
	if _, err := partitions.SetPartitionSettings(ctx, &quoratev1.SetPartitionSettingsRequest{
		RequestId: "settings", Settings: &quoratev1.PartitionSettings{MinDrainBarrier: short, DrainBarrier: short},
	}); err != nil {
		t.Fatal(err)
	}
	// The barrier of p3 lasts, and p4 only drains.
	for _, id := range []string{"p2", "p1", "p3", "p4"} {
		begin := &quoratev1.BeginMigrationRequest{RequestId: "begin-" + id, Partition: id, To: "c"}
		if id == "p3" {
			begin.DrainBarrier = durationpb.New(time.Hour)
		}
		if _, err := partitions.BeginMigration(ctx, begin); err != nil {
			t.Fatal(err)
		}
		if id == "p4" {
			break
		}
		if _, err := partitions.CutoverMigration(ctx, &quoratev1.CutoverMigrationRequest{RequestId: "cut-" + id, Partition: id}); err != nil {
			t.Fatal(err)
		}
	}
	at := func(now time.Time) *quoratev1.Concerns { return concernsOf(h.config.Node.Local().State, nil, "", now) }
	later := time.Now().Add(2 * time.Hour)
	if !testkit.Within(testkit.Patience, func() bool { return at(later).GetStuckMigrations() == 2 }) || at(later).GetLongestStuck().GetId() != "p2" {
		t.Fatalf("long after: %v", at(later))
	}
	if c := at(at(later).GetLongestStuck().GetMigration().GetCutoverAt().AsTime().Add(cutoverGrace)); c.GetStuckMigrations() != 0 || c.GetLongestStuck() != nil {
		t.Errorf("within the grace: %v", c)
	}
}
