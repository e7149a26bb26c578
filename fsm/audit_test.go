package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

type auditQuery = quoratev1.ListAuditRecordsRequest

func formatTrail(out *strings.Builder, s *State, after uint64) {
	records, _ := s.AuditRecords(&auditQuery{After: after}, 100)
	for _, r := range records {
		fmt.Fprintf(out, "%d @%d %s: %s (%s) from %s at %s, %d× %s %q %q: %s\n", r.GetId(), r.GetRevision(), r.GetClass(),
			r.GetActor().GetName(), r.GetActor().GetRole(), r.GetActor().GetAddress(), r.GetMember(), r.GetCount(), r.GetMethod(),
			r.GetObject(), r.GetDetail(), joined(r.GetResult(), r.GetReason()))
	}
}

// auditing returns a group that keeps a trail, which is empty.
func auditing(t testing.TB) *State {
	s := New()
	apply(t, s, 0, sync("m1"), announce("m1", AccessVersion), setGroupID("former", true))
	return s
}

func gather(t testing.TB, s *State, records ...*quoratev1.AuditRecord) *Refusal {
	outcomes, _ := apply(t, s, 0, &logv1.Command{RequestId: fmt.Sprint("batch", s.Revision()),
		Body: &logv1.Command_RecordAudit{RecordAudit: &logv1.RecordAudit{Records: records}}})
	return RefusalOf(outcomes[0])
}

func TestAuditClassesAreBoundedApart(t *testing.T) {
	s := auditing(t)
	for _, class := range auditClasses {
		gather(t, s, &quoratev1.AuditRecord{Class: class.name, Result: AuditAccepted})
	}
	for i, class := range auditClasses {
		batch := slices.Repeat([]*quoratev1.AuditRecord{{Class: class.name, Result: AuditRefused}}, MaxAuditBatch)
		if r := gather(t, s, append(batch, batch[0])...); r.GetReason() != ReasonInvalidAudit {
			t.Fatalf("a batch that is too large: %v", r)
		}
		earlier, began := s.Snapshot(), s.LastAuditID()
		digest := earlier.Digest()
		for range class.keeps/MaxAuditBatch + 1 {
			gather(t, s, batch...)
		}
		if n := s.trail.classes[i].len(); n != class.keeps+1 || earlier.Digest() != digest {
			t.Errorf("%s has %d records, want %d; or an earlier view has changed", class.name, n, class.keeps+1)
		}
		if first, _ := s.AuditRecords(&auditQuery{Result: AuditAccepted}, 10); len(first) != len(auditClasses)-i-1 {
			t.Errorf("after a flood of %s, %d classes have their first record", class.name, len(first))
		}
		oldest, _ := s.AuditRecords(&auditQuery{Class: class.name}, 1)
		if missed := s.AuditMissed(&auditQuery{After: began}); !slices.Equal(missed, []string{class.name}) {
			t.Errorf("a collector from before the flood of %s has missed %v", class.name, missed)
		}
		if missed := s.AuditMissed(&auditQuery{After: oldest[0].GetId() - 1}); missed != nil {
			t.Errorf("a collector that kept up has missed %v", missed)
		}
	}
	restored, err := Restore(bytes.NewReader(write(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	// A restored member drops the same records at the same time.
	for _, state := range []*State{s, restored} {
		gather(t, state, slices.Repeat([]*quoratev1.AuditRecord{{Class: AuditWrites, Result: AuditFailed}}, MaxAuditBatch)...)
	}
	if restored.Digest() != s.Digest() {
		t.Error("the restored trail differs")
	}
}

func TestAuditTextsAreBounded(t *testing.T) {
	s, long := auditing(t), strings.Repeat("ä", 1000)
	gather(t, s, &quoratev1.AuditRecord{
		Class: AuditChanges, Result: AuditFailed, Actor: &quoratev1.Actor{Name: long, Role: long, Address: long, Via: long},
		Member: long, Method: long, Object: long, Detail: long, Reason: long, RequestId: long,
	})
	records, _ := s.AuditRecords(&auditQuery{}, 1)
	if size := proto.Size(records[0]); size > 1500 || !utf8.ValidString(records[0].GetObject()) {
		t.Errorf("the record has %d bytes: %v", size, records[0])
	}
}

func TestAuditFilters(t *testing.T) {
	s := auditing(t)
	at := func(minute time.Duration) *timestamppb.Timestamp {
		return timestamppb.New(wallStart.Add(minute * time.Minute))
	}
	ada, otto := &quoratev1.Actor{Name: "ada"}, &quoratev1.Actor{Name: "otto"}
	gather(t, s,
		&quoratev1.AuditRecord{Class: AuditRoutine, Result: AuditAccepted, Time: at(1), Actor: ada, Member: "m1", Method: "CreatePartitions", Object: "p1, p2"},
		&quoratev1.AuditRecord{Class: AuditRefusals, Result: AuditRefused, Time: at(2), LastTime: at(3), Actor: otto, Member: "m2", Object: "p10"},
		&quoratev1.AuditRecord{Class: AuditChanges, Result: AuditAccepted, Time: at(4), Actor: ada, Member: "m2", Object: "p1"})
	for _, test := range []struct {
		query *auditQuery
		want  string
	}{
		{&auditQuery{}, "[1 2] true"}, {&auditQuery{NewestFirst: true}, "[3 2] true"}, {&auditQuery{After: 1}, "[2 3] false"},
		{&auditQuery{Before: 3}, "[1 2] false"}, {&auditQuery{Actor: "otto"}, "[2] false"}, {&auditQuery{Object: "p1"}, "[1 3] false"},
		{&auditQuery{Method: "createpartitions"}, "[1] false"}, {&auditQuery{Result: AuditRefused}, "[2] false"},
		{&auditQuery{Member: "m2", Actor: "ada"}, "[3] false"}, {&auditQuery{Class: AuditRoutine}, "[1] false"},
		{&auditQuery{Since: at(3)}, "[2 3] false"}, {&auditQuery{Until: at(2)}, "[1] false"},
	} {
		records, more := s.AuditRecords(test.query, 2)
		var ids []uint64
		for _, r := range records {
			ids = append(ids, r.GetId())
		}
		if got := fmt.Sprint(ids, more); got != test.want {
			t.Errorf("%v: %s, want %s", test.query, got, test.want)
		}
	}
}

func TestARefoundedGroupKeepsTheTrail(t *testing.T) {
	s := auditing(t)
	apply(t, s, 0, createPartitions("r1", "h1", "p1"))
	next, err := s.Refound(Refounding{GroupID: "next", Member: "m1", RaftAddress: "m1:1", Bump: 1000})
	if err != nil {
		t.Fatal(err)
	}
	records, _ := next.AuditRecords(&auditQuery{}, 10)
	if len(records) != 2 || records[0].GetObject() != "p1" || records[1].GetMethod() != "Refound" || records[1].GetId() != 1002 {
		t.Errorf("the new group has %v", records)
	}
}
