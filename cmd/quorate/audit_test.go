package main

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// trailOf answers from a state.
type trailOf struct{ *fsm.State }

func (s trailOf) ListAuditRecords(_ context.Context, q *quoratev1.ListAuditRecordsRequest, _ ...grpc.CallOption) (*quoratev1.ListAuditRecordsResponse, error) {
	answer := &quoratev1.ListAuditRecordsResponse{Missed: s.AuditMissed(q)}
	answer.Records, answer.More = s.AuditRecords(q, int(q.GetPageSize()))
	return answer, nil
}

func TestAuditIsReadPageByPageAndTellsOfGaps(t *testing.T) {
	// Nine blocks, of which the class keeps eight.
	s, batch := fsm.New(), slices.Repeat([]*quoratev1.AuditRecord{{Class: fsm.AuditStrangers, Result: fsm.AuditRefused}}, fsm.MaxAuditBatch)
	for _, id := range "123456789" {
		command := &logv1.Command{RequestId: string(id), Body: &logv1.Command_RecordAudit{RecordAudit: &logv1.RecordAudit{Records: batch}}}
		if _, _, err := s.ApplyEntry(s.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{command}}); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		request            *quoratev1.ListAuditRecordsRequest
		limit              uint
		first, last, count uint64
		missed             int
	}{
		{&quoratev1.ListAuditRecordsRequest{After: 255}, 0, 257, 2304, 2048, 1},
		{&quoratev1.ListAuditRecordsRequest{After: 256}, 1500, 257, 1756, 1500, 0},
		{&quoratev1.ListAuditRecordsRequest{NewestFirst: true}, 1500, 805, 2304, 1500, 1},
	} {
		all, err := listAudit(t.Context(), trailOf{s}, test.request, test.limit)
		if err != nil {
			t.Fatal(err)
		}
		got := all.GetRecords()
		if first, last := got[0].GetId(), got[len(got)-1].GetId(); first != test.first || last != test.last || uint64(len(got)) != test.count ||
			len(all.GetMissed()) != test.missed {
			t.Errorf("got %d records from %d to %d, missed %v; want %+v", len(got), first, last, all.GetMissed(), test)
		}
	}
}
