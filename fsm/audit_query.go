package fsm

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// LastAuditID returns the id of the newest audit record, 0 before the first.
func (s *State) LastAuditID() uint64 { return s.trail.lastID }

// AuditRecords returns up to limit records that match a request, in its order, and whether more do.
func (s *State) AuditRecords(q *quoratev1.ListAuditRecordsRequest, limit int) (records []*quoratev1.AuditRecord, more bool) {
	for i := range s.trail.classes {
		if !wanted(q.GetClass(), auditClasses[i].name) {
			continue
		}
		matching := slices.DeleteFunc(s.trail.classes[i].all(), func(r *quoratev1.AuditRecord) bool { return !auditMatches(q, r) })
		if q.GetNewestFirst() {
			slices.Reverse(matching)
		}
		records = append(records, matching[:min(len(matching), limit+1)]...)
	}
	slices.SortFunc(records, func(a, b *quoratev1.AuditRecord) int { return cmp.Compare(a.GetId(), b.GetId()) })
	if q.GetNewestFirst() {
		slices.Reverse(records)
	}
	return records[:min(len(records), limit)], len(records) > limit
}

// AuditBackward goes through the records of a class, newest first.
func (s *State) AuditBackward(class string) iter.Seq[*quoratev1.AuditRecord] {
	c := s.trail.classes[auditClassIndex(class)]
	return func(yield func(*quoratev1.AuditRecord) bool) {
		for e := c.newest; e != nil; e = e.before {
			if !yield(&e.record) {
				return
			}
		}
		for _, block := range slices.Backward(c.full) {
			for _, r := range slices.Backward(block[:]) {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// OldestAuditRecord returns the first record that a class keeps, nil if it has none, and whether it has dropped any.
func (s *State) OldestAuditRecord(class string) (oldest *quoratev1.AuditRecord, dropped bool) {
	c := &s.trail.classes[auditClassIndex(class)]
	if len(c.full) > 0 {
		oldest = c.full[0][0]
	} else if c.open > 0 {
		oldest = c.unblocked()[0]
	}
	return oldest, c.dropped > 0
}

// AuditMissed returns the classes of a request that have dropped records above its after.
func (s *State) AuditMissed(q *quoratev1.ListAuditRecordsRequest) (classes []string) {
	for i, class := range auditClasses {
		if wanted(q.GetClass(), class.name) && s.trail.classes[i].dropped > q.GetAfter() {
			classes = append(classes, class.name)
		}
	}
	return classes
}

// wanted says whether a filter is empty or has that value.
func wanted(filter, value string) bool { return filter == "" || filter == value }

func auditMatches(q *quoratev1.ListAuditRecordsRequest, r *quoratev1.AuditRecord) bool {
	last := cmp.Or(r.GetLastTime(), r.GetTime())
	return r.GetId() > q.GetAfter() && (q.GetBefore() == 0 || r.GetId() < q.GetBefore()) &&
		wanted(q.GetActor(), r.GetActor().GetName()) && wanted(q.GetMember(), r.GetMember()) && wanted(q.GetResult(), r.GetResult()) &&
		(q.GetMethod() == "" || strings.EqualFold(q.GetMethod(), r.GetMethod())) &&
		(wanted(q.GetObject(), r.GetObject()) || slices.Contains(strings.Split(r.GetObject(), auditSeparator), q.GetObject())) &&
		(q.GetSince() == nil || !last.AsTime().Before(q.GetSince().AsTime())) &&
		(q.GetUntil() == nil || r.GetTime().AsTime().Before(q.GetUntil().AsTime()))
}
