package story

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func (v *Line) tellSilent(s *quoratev1.Silence) {
	v.Server, v.Text, v.Tone = s.GetMember(), "stopped answering", Bad
	if s.GetMember() == "" {
		v.Text = "no quorum"
		v.note("too few members reached each other to decide or to record anything")
	}
}

func (v *Line) tellBack(s *quoratev1.Silence) {
	v.Server, v.Text, v.Tone = s.GetMember(), "back after "+span(s.GetSince(), s.GetUntil()), Good
	if s.GetMember() == "" {
		v.Text = "quorum is back after " + span(s.GetSince(), s.GetUntil()) + " without one"
	}
	if n := s.GetRelapses(); n > 0 {
		v.note(fmt.Sprintf("it came and went: %s silences are counted as one", Count(uint64(n)+1)))
	}
}

// tellSilence tells of a silence that has begun, some time before it was recorded.
func (v *Line) tellSilence(s *quoratev1.Silence, recorded *timestamppb.Timestamp) {
	if v.tellSilent(s); recorded != nil {
		v.note("last heard " + span(s.GetSince(), recorded) + " earlier")
	}
}

// span writes the time between two moments, as exactly as people want it.
func span(from, to *timestamppb.Timestamp) string {
	const day = 24 * time.Hour
	switch d := max(to.AsTime().Sub(from.AsTime()), 0).Round(time.Second); {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h %d min", d/time.Hour, d%time.Hour/time.Minute)
	default:
		return fmt.Sprintf("%d d %d h", d/day, d%day/time.Hour)
	}
}

// Entry is one row of a history of levels: a change of level, or the beginning or the end of a silence.
type Entry struct {
	At *timestamppb.Timestamp
	// Change is nil for a silence.
	Change *quoratev1.LevelChange
	// Lasts says that it is the beginning of a silence that has not ended.
	Lasts bool
	Line
}

// History puts changes of level and silences into one list, newest first. Both come newest first;
// the changes keep their order, which holds also where a server's clock was set back.
func History(changes []*quoratev1.LevelChange, silences []*quoratev1.Silence) []Entry {
	var edges []Entry
	for _, s := range silences {
		if s.GetUntil() != nil {
			end := Entry{At: s.GetUntil()}
			end.tellBack(s)
			edges = append(edges, end)
		}
		begin := Entry{At: s.GetSince(), Lasts: s.GetUntil() == nil}
		begin.tellSilent(s)
		edges = append(edges, begin)
	}
	slices.SortStableFunc(edges, func(a, b Entry) int { return b.At.AsTime().Compare(a.At.AsTime()) })
	all := make([]Entry, 0, len(changes)+len(edges))
	for _, c := range changes {
		for len(edges) > 0 && edges[0].At.AsTime().After(c.GetAt().AsTime()) {
			all, edges = append(all, edges[0]), edges[1:]
		}
		change := Entry{At: c.GetAt(), Change: c}
		change.tellLevel(c)
		all = append(all, change)
	}
	return append(all, edges...)
}
