package admin

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

const (
	// chartChanges is how many changes of level of each server the chart has: all that are kept.
	chartChanges = 256
	// listedChanges is how many entries are listed beside it.
	listedChanges = 12
	// unledAfter is the age of a member's last contact from which its chart shows that nothing is known. An election takes less.
	unledAfter = 2 * time.Second
)

// historyRange is how far back a history goes.
type historyRange struct {
	Name, Label string
	// Since is the same for the command line; empty, and length 0, for all that is kept.
	Since  string
	length time.Duration
}

// rangeParam is the argument that names one of historyRanges.
const rangeParam = "range"

var historyRanges = []historyRange{
	{"10m", "10 min", "10m", 10 * time.Minute}, {"1h", "1 h", "1h", time.Hour}, {"1d", "1 day", "24h", 24 * time.Hour}, {"all", "All", "", 0},
}

// defaultRange is the one with last night in it.
const defaultRange = "1d"

func (r *reader) historyRange() (historyRange, error) {
	name := cmp.Or(r.arguments[rangeParam], defaultRange)
	if i := slices.IndexFunc(historyRanges, func(h historyRange) bool { return h.Name == name }); i >= 0 {
		return historyRanges[i], nil
	}
	return historyRange{}, invalid(rangeParam, "is none of 10m, 1h, 1d, all")
}

// historyView is the changes of level of a set's servers, and their silences.
type historyView struct {
	Set, Path string
	Range     historyRange
	Ranges    []historyRange
	Entries   []historyEntry
	// Older is how many entries of the range are not listed.
	Older int
	// KeptSince is set where older entries of the range had to make room, and Begins where there never were any.
	KeptSince, Begins *timestamppb.Timestamp
	// Chart is what the chart draws.
	Chart string
}

// historyEntry is one to be listed: Level for a change of level, else Word.
type historyEntry struct {
	story.Entry
	Level levelChange
	Word  word
}

// levelChange is a change of level, to be listed.
type levelChange struct {
	*quoratev1.LevelChange
	From, To level
}

func newLevelChange(c *quoratev1.LevelChange) levelChange {
	// Which band a level was of is not recorded with the change that ended it.
	return levelChange{c, level{Value: newLevel(c.GetBefore(), "", c.GetRole()).Value}, newLevel(c.GetAfter(), c.GetBand(), c.GetRole())}
}

func newHistoryView(o *quoratev1.GetOverviewResponse, set *quoratev1.RedundantSet, r *reader) (v historyView, err error) {
	v = historyView{Set: set.GetId(), Path: setPath(set.GetId()), Ranges: historyRanges}
	if v.Range, err = r.historyRange(); err != nil {
		return v, err
	}
	var start time.Time
	if v.Range.length > 0 {
		start = r.now.Add(-v.Range.length)
	}
	newest := slices.Clone(o.GetLevelChanges())
	// Wall times of several servers; of one, its own numbers tell the order.
	slices.SortStableFunc(newest, func(a, b *quoratev1.LevelChange) int { return b.GetAt().AsTime().Compare(a.GetAt().AsTime()) })
	all := story.History(newest, o.GetSilences())
	if kept := o.GetHistoryKeptSince(); kept != nil && kept.AsTime().After(start) {
		v.KeptSince = kept
	} else if n := len(all); kept == nil && n > 0 && v.Range.length > 0 && all[n-1].At.AsTime().After(start) {
		v.Begins = all[n-1].At
	}
	for _, e := range all {
		switch {
		case e.At.AsTime().Before(start) && !e.Lasts:
		case len(v.Entries) < listedChanges:
			v.Entries = append(v.Entries, newHistoryEntry(e, o))
		default:
			v.Older++
		}
	}
	drawn, err := json.Marshal(newChart(o, set, v.Range, r.now))
	v.Chart = string(drawn)
	return v, err
}

func newHistoryEntry(e story.Entry, o *quoratev1.GetOverviewResponse) historyEntry {
	if e.Change != nil {
		return historyEntry{Entry: e, Level: newLevelChange(e.Change)}
	}
	if e.Lasts && slices.ContainsFunc(o.GetMembers(), func(m *quoratev1.Member) bool { return m.GetId() == e.Server && m.GetReachable() }) {
		e.Notes = append(e.Notes, "it answers here now, and counts as back once the leader has heard it steadily")
	}
	return historyEntry{Entry: e, Word: word{e.Text, tone(e.Tone)}}
}

// chart is what the browser draws: the levels of servers over time, each holding until the next. Times are Unix seconds.
type chart struct {
	Servers []chartServer `json:"servers"`
	Gaps    []chartGap    `json:"gaps"`
	// Seconds is how far back it goes, 0 for all.
	Seconds float64 `json:"seconds"`
}

type chartServer struct {
	ID string `json:"id"`
	// Points are pairs of a time and the level from then on, oldest first.
	Points [][2]float64 `json:"points"`
}

// chartGap is a time in which the level of a server is not known.
type chartGap struct {
	// Server is empty for all: there was no quorum.
	Server string  `json:"server"`
	Since  float64 `json:"since"`
	// Until is left out while it lasts.
	Until float64 `json:"until,omitempty"`
}

func unixSeconds(t *timestamppb.Timestamp) float64 { return float64(t.AsTime().UnixMilli()) / 1000 }

func newChart(o *quoratev1.GetOverviewResponse, set *quoratev1.RedundantSet, r historyRange, now time.Time) chart {
	c := chart{Gaps: []chartGap{}, Seconds: r.length.Seconds()}
	var newest float64
	for _, server := range set.GetServers() {
		line := chartServer{ID: server.GetMember(), Points: [][2]float64{}}
		for _, change := range slices.Backward(o.GetLevelChanges()) {
			if change.GetServer() == server.GetMember() {
				line.Points = append(line.Points, [2]float64{unixSeconds(change.GetAt()), float64(change.GetAfter())})
				newest = max(newest, unixSeconds(change.GetAt()))
			}
		}
		c.Servers = append(c.Servers, line)
	}
	for _, s := range o.GetSilences() {
		c.Gaps = append(c.Gaps, chartGap{s.GetMember(), unixSeconds(s.GetSince()), unixSeconds(s.GetUntil())})
	}
	// What goes on now can't be recorded before there is a leader again. A member that has never heard one knows its log alone.
	if age := o.GetHeader().GetLeaderContactAge().AsDuration(); age >= unledAfter {
		c.Gaps = append(c.Gaps, chartGap{Since: max(float64(now.Add(-age).Unix()), newest)})
	}
	return c
}
