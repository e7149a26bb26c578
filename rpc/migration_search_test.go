package rpc

import (
	"fmt"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestMigrationsAreSearchedWithTroubleFirst(t *testing.T) {
	t.Parallel()
	h, partitions := openPartitions(t, Limits{}, "idle", "pump-1", "pump-2", "tank-1", "tank-2")
	ctx := testContext(t)
	for _, m := range [][2]string{{"tank-2", "b"}, {"pump-1", "c"}, {"pump-2", "b"}, {"tank-1", "b"}} {
		if _, err := partitions.BeginMigration(ctx, &quoratev1.BeginMigrationRequest{RequestId: "begin-" + m[0], Partition: m[0], To: m[1]}); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range []string{"tank-1", "pump-2"} {
		if _, err := partitions.CutoverMigration(ctx, &quoratev1.CutoverMigrationRequest{RequestId: "cutover-" + id, Partition: id}); err != nil {
			t.Fatal(err)
		}
	}
	overview := quoratev1.NewOverviewServiceClient(h.dial(t, nil))
	for _, c := range []struct {
		placement string
		search    *quoratev1.MigrationSearch
		want      string
	}{
		{"", &quoratev1.MigrationSearch{Size: 9}, "[tank-1 pump-2 tank-2 pump-1] 4 2"},
		{"", &quoratev1.MigrationSearch{Size: 2, Skip: 1}, "[pump-2 tank-2] 4 2"},
		{"", &quoratev1.MigrationSearch{Size: 2, Skip: 5}, "[] 4 2"},
		{"", &quoratev1.MigrationSearch{Size: 9, Contains: "p-"}, "[pump-2 pump-1] 2 1"},
		{"c", &quoratev1.MigrationSearch{Size: 9}, "[pump-1] 1 0"},
		{"a", &quoratev1.MigrationSearch{Size: 9, Phase: quoratev1.PartitionPhase_PARTITION_PHASE_DRAINING}, "[tank-2 pump-1] 2 0"},
	} {
		answer, err := overview.GetOverview(ctx, &quoratev1.GetOverviewRequest{
			Partitions: &quoratev1.PartitionSelection{Placement: c.placement, MigrationSearch: c.search},
		})
		found := answer.GetPartitions()
		var ids []string
		for _, p := range found.GetMigrations() {
			ids = append(ids, p.GetId())
		}
		if got := fmt.Sprint(ids, found.GetFoundMigrations(), found.GetFoundInCutover()); got != c.want || err != nil {
			t.Errorf("%q %v: %s, %v; want %s", c.placement, c.search, got, err, c.want)
		}
	}
}
