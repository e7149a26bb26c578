package admin

import (
	"fmt"
	"html"
	"net/http"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestHistoryHasSilencesAndRanges(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	ago := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-d)) }
	g := newGroup()
	g.overview.LevelChanges = []*quoratev1.LevelChange{
		{Server: "m1", Number: 2, Before: 190, After: 255, At: ago(5 * time.Hour), Reasons: []string{"of last night"}},
		{Server: "m1", Number: 1, Before: 1, After: 190, At: ago(50 * time.Hour), Reasons: []string{"of days ago"}},
	}
	g.overview.Silences = []*quoratev1.Silence{
		{Member: "m1", Since: ago(40 * time.Minute), Until: ago(30 * time.Minute), Relapses: 6},
		{Member: "m2", Since: ago(2 * time.Hour)},
		{Since: ago(7 * time.Hour), Until: ago(4 * time.Hour)},
	}
	s := serveGroup(t, g, viewer, Limits{})
	const path, dropped = "/ui/redundancy/line-a", "The history is whole only since"

	day := s.get(t, path)
	day.wants(t, http.StatusOK, "back after 10 min", "7 silences are counted as one", "quorum is back after 3 h 0 min without one", "of last night",
		html.EscapeString(fmt.Sprintf(`{"server":"m2","since":%d}`, now.Add(-2*time.Hour).Unix())), html.EscapeString(`"seconds":86400`))
	day.lacks(t, "of days ago", dropped, "Nothing was recorded before")
	s.get(t, path+"?range=all").wants(t, http.StatusOK, "of days ago")
	// A silence that lasts belongs to every range.
	short := s.get(t, path+"?range=10m")
	short.wants(t, http.StatusOK, "stopped answering", "it answers here now")
	short.lacks(t, "back after", "of last night")
	s.get(t, path+"?range=week").wants(t, http.StatusBadRequest, "is none of 10m, 1h, 1d, all")

	g.mu.Lock()
	g.overview.HistoryKeptSince = ago(5 * time.Hour)
	g.mu.Unlock()
	s.get(t, path).wants(t, http.StatusOK, dropped)
	s.get(t, path+"?range=1h").lacks(t, dropped)
}

func TestChartHasAGapWhileThereIsNoLeader(t *testing.T) {
	o := demo()
	last := o.GetLevelChanges()[0].GetAt().AsTime()
	now := last.Add(time.Hour)
	for age, want := range map[time.Duration][]chartGap{
		time.Second:        {},
		time.Minute:        {{Since: float64(now.Add(-time.Minute).Unix())}},
		100000 * time.Hour: {{Since: float64(last.Unix())}},
	} {
		o.Header.LeaderContactAge = durationpb.New(age)
		if got := newChart(o, o.GetGeneration().GetTopology().GetSets()[0], historyRanges[0], now).Gaps; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%v after the last contact the gaps are %v, want %v", age, got, want)
		}
	}
}
