package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"quorate/fsm"
	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

// migrationSearch are the flags that choose among migrations.
type migrationSearch struct{ contains, placement, phase string }

var migrationPhases = map[string]quoratev1.PartitionPhase{
	"draining": quoratev1.PartitionPhase_PARTITION_PHASE_DRAINING,
	"cutover":  quoratev1.PartitionPhase_PARTITION_PHASE_CUTOVER,
}

func (s *migrationSearch) add(o *options, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&s.contains, "contains", "", "only those whose id contains `X`")
	flags.StringVar(&s.placement, "placement", "", "only those from or to this `PLACEMENT`")
	flags.StringVar(&s.phase, "phase", "", "only those in this `PHASE`: draining or cutover")
	must(cmd.RegisterFlagCompletionFunc("placement", o.completePlacements))
	must(cmd.RegisterFlagCompletionFunc("phase", cobra.FixedCompletions(sortedKeys(migrationPhases), cobra.ShellCompDirectiveNoFileComp)))
}

func (s *migrationSearch) filter() (fsm.MigrationFilter, error) {
	phase, ok := migrationPhases[strings.ToLower(s.phase)]
	if !ok && s.phase != "" {
		return fsm.MigrationFilter{}, fmt.Errorf("--phase: must be draining or cutover, got %q", input.Clip(s.phase, input.MaxQuoted))
	}
	return fsm.MigrationFilter{Contains: strings.ToLower(s.contains), Placement: s.placement, Phase: phase}, nil
}

// findMigrations returns those that match, in order of their ids. It chooses here, so that any version of a member can be asked.
func findMigrations(ctx context.Context, client quoratev1.PartitionServiceClient, read *quoratev1.ReadOptions, f fsm.MigrationFilter,
) (*quoratev1.ListMigrationsResponse, error) {
	answer, err := allMigrations(ctx, client, &quoratev1.ListMigrationsRequest{Read: read, Placement: f.Placement, PageSize: pageSize})
	if err != nil {
		return nil, err
	}
	answer.Partitions = slices.DeleteFunc(answer.Partitions, func(p *quoratev1.Partition) bool { return !f.Matches(p.GetId(), p.GetMigration()) })
	return answer, nil
}

// urgentFirst returns migrations in the order of the page.
func urgentFirst(partitions []*quoratev1.Partition) []*quoratev1.Partition {
	return slices.SortedStableFunc(slices.Values(partitions), func(a, b *quoratev1.Partition) int {
		return fsm.CompareUrgency(a.GetMigration(), b.GetMigration())
	})
}
