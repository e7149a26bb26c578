package fsm

import (
	"cmp"
	"slices"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// MigrationFilter chooses migrations. What is empty chooses all.
type MigrationFilter struct {
	// Contains is part of the partition's id, and Placement is where it comes from or goes to.
	Contains, Placement string
	Phase               quoratev1.PartitionPhase
}

// Matches says whether the migration of a partition is chosen.
func (f MigrationFilter) Matches(id string, m *quoratev1.Migration) bool {
	phase := quoratev1.PartitionPhase_PARTITION_PHASE_DRAINING
	if m.GetCutoverEpoch() != 0 {
		phase = quoratev1.PartitionPhase_PARTITION_PHASE_CUTOVER
	}
	return strings.Contains(id, f.Contains) && cmp.Or(f.Phase, phase) == phase &&
		(f.Placement == "" || f.Placement == m.GetFrom() || f.Placement == m.GetTo())
}

// CompareUrgency orders migrations as people need them: first those in cutover, where nobody may write, the longest there first; then the oldest.
func CompareUrgency(a, b *quoratev1.Migration) int {
	// Who drains has the revision 0, which becomes the greatest.
	return cmp.Or(cmp.Compare(a.GetCutoverRevision()-1, b.GetCutoverRevision()-1), cmp.Compare(a.GetBegun().AsDuration(), b.GetBegun().AsDuration()))
}

// SearchMigrations returns at most limit of the migrations that match, by CompareUrgency and then by their ids, without the first skip; how many match;
// and how many of those are in cutover.
func (s *State) SearchMigrations(f MigrationFilter, skip, limit int) (page []*quoratev1.Partition, all, inCutover int) {
	type match struct {
		id     string
		record *quoratev1.Migration
	}
	var found []match
	for id := range s.partitions.migrating.All() {
		p, _ := s.partitions.byID.Get(id)
		if record := p.migration.record; f.Matches(id, record) {
			found = append(found, match{id, record})
			if record.GetCutoverEpoch() != 0 {
				inCutover++
			}
		}
	}
	slices.SortFunc(found, func(a, b match) int {
		if order := CompareUrgency(a.record, b.record); order != 0 {
			return order
		}
		return strings.Compare(a.id, b.id)
	})
	rest := found[min(skip, len(found)):]
	for _, m := range rest[:min(limit, len(rest))] {
		p, _ := s.partitions.byID.Get(m.id)
		page = append(page, s.partitionMessage(m.id, p))
	}
	return page, len(found), inCutover
}
