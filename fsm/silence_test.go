package fsm

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

func second(n int) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: int64(n)} }

func beginSilence(member string, since int) *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_BeginSilence{BeginSilence: &logv1.BeginSilence{Member: member, Since: second(since)}}}
}

func endSilence(member string, until int) *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_EndSilence{EndSilence: &logv1.EndSilence{Member: member, Until: second(until)}}}
}

func TestSilencesAreBounded(t *testing.T) {
	s := New()
	apply(t, s, 0, sync("m1", "m2"), beginSilence("m1", 1))
	for i := 1; i <= MaxSilences+2; i++ {
		if since := s.KeptSince("m2"); (since != nil) != (i > MaxSilences+1) {
			t.Fatalf("with %d silences they are kept since %v", i-1, since)
		}
		apply(t, s, 0, beginSilence("m2", 10*i), endSilence("m2", 10*i+5))
	}
	kept := s.Silences(2*MaxSilences, "m1", "m2")
	if len(kept) != MaxSilences+1 || kept[0].GetNumber() != MaxSilences+2 || kept[MaxSilences].GetMember() != "m1" {
		t.Errorf("%d are kept, from %v to %v", len(kept), kept[len(kept)-1], kept[0])
	}
	if since := s.KeptSince("m1", "m2"); since.GetSeconds() != 30 || s.KeptSince("m1") != nil {
		t.Errorf("they are kept since %v", since)
	}
}

func TestLevelsAreKeptSinceTheOldest(t *testing.T) {
	s := New()
	apply(t, s, 0, sync("m1"))
	for i := 1; i <= MaxLevelChanges+1; i++ {
		if since := s.KeptSince("m1"); since != nil {
			t.Fatalf("%d changes are kept since %v", i-1, since)
		}
		change := &quoratev1.LevelChange{Server: "m1", Number: uint64(i), At: second(i)}
		apply(t, s, 0, &logv1.Command{Body: &logv1.Command_RecordLevels{RecordLevels: &logv1.RecordLevels{Changes: []*quoratev1.LevelChange{change}}}})
	}
	if since := s.KeptSince("m1"); since.GetSeconds() != 2 {
		t.Errorf("they are kept since %v", since)
	}
}

func TestSilentSinceIsOfWhoIsNotReached(t *testing.T) {
	s := New()
	apply(t, s, 0, sync("m1", "m2"), beginSilence("m1", 7), beginSilence("m2", 8), endSilence("m2", 9))
	for _, c := range []struct {
		member *quoratev1.Member
		want   int64
	}{{&quoratev1.Member{Id: "m1"}, 7}, {&quoratev1.Member{Id: "m1", Reachable: true}, 0}, {&quoratev1.Member{Id: "m2"}, 0}} {
		if s.DescribeMember(c.member); c.member.GetSilentSince().GetSeconds() != c.want {
			t.Errorf("%v, want silent since %d", c.member, c.want)
		}
	}
}

func TestCheckFindsBrokenSilences(t *testing.T) {
	for what, broken := range map[string]*quoratev1.Silence{
		"of nobody":             {Member: "m9", Number: 1, Since: second(1)},
		"without a number":      {Member: "m1", Since: second(1), Until: second(2)},
		"without a time":        {Member: "m1", Number: 1},
		"ending before":         {Member: "m1", Number: 1, Since: second(2), Until: second(1)},
		"of the group, endless": {Number: 1, Since: second(1)},
		"after one that lasts":  {Member: "m2", Number: 2, Since: second(9)},
	} {
		s := New()
		apply(t, s, 0, sync("m1", "m2"), beginSilence("m2", 5))
		if s.silences.kept.Set(silenceKey(broken), broken); s.Check() == nil {
			t.Errorf("a silence %s is not found", what)
		}
	}
}
