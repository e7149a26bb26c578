package fsm

import (
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// StuckCutovers counts the migrations whose drain barrier has passed, and by the wall clock had before
// a time, and returns the one that was cut over first. It is for people: cluster time would not do, as
// it stands still while nothing is pending.
func (s *State) StuckCutovers(before time.Time) (count uint64, first *quoratev1.Partition) {
	var firstID string
	var oldest partition
	for id := range s.partitions.migrating.From("") {
		p, _ := s.partitions.byID.Get(id)
		m := p.migration.record
		if m.GetCutoverEpoch() == 0 || s.barrierLeft(p.migration) > 0 || !m.GetCutoverAt().AsTime().Add(m.GetDrainBarrier().AsDuration()).Before(before) {
			continue
		}
		if count++; count == 1 || p.revision < oldest.revision {
			firstID, oldest = id, p
		}
	}
	if count == 0 {
		return 0, nil
	}
	return count, s.partitionMessage(firstID, oldest)
}
