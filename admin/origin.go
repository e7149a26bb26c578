package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// originPath is where the origins are, below root.
	originPath = "origins"
	// afterPin is the argument that says where a page of pins begins.
	afterPin = "after"
	// listedPins is how many pins a page has.
	listedPins = 50
	// memberColumns is how many members a page has, each of which is a column.
	memberColumns = 5
	// originPause is the least time between two renderings of a live page: each asks all members.
	originPause = 500 * time.Millisecond
)

// originSection is the origins as each member sees them. Health is not in the log, so nothing tells
// of it: a live page shows it after Limits.Refresh.
var originSection = section{
	title: "Origins", path: originPath,
	screens: []screen{{
		pattern: originPath, params: []string{afterPin, findParam, skipParam},
		title: func(arguments) string { return "Origins" }, read: readOrigins, pause: originPause,
	}},
	changes: []change{originCheckChange, originEnabledChange},
}

var originStates = map[quoratev1.OriginState]word{
	quoratev1.OriginState_ORIGIN_STATE_UNSPECIFIED: {"not checked yet", toneUnknown},
	quoratev1.OriginState_ORIGIN_STATE_HEALTHY:     {"healthy", toneGood},
	quoratev1.OriginState_ORIGIN_STATE_DEGRADED:    {"degraded", toneWarn},
	quoratev1.OriginState_ORIGIN_STATE_UNHEALTHY:   {"unhealthy", toneBad},
	quoratev1.OriginState_ORIGIN_STATE_DISABLED:    {"disabled", toneOff},
}

// Parts of the page of origins.
type (
	originSummary struct {
		Alerts []alert
		Any    bool
		// Check is nil where it is not offered.
		Check *action
	}
	originTable struct {
		Members []string
		Rows    []originRow
		// Changes says that a row has something to do.
		Changes bool
		// Long is nil where all members have their column.
		Long *listed
	}
	originRow struct {
		*quoratev1.Origin
		Declared bool
		Cells    []originCell
		// Switch leads to enabling or disabling it; nil where that is not offered.
		Switch *action
	}
	// originCell is how one member sees one origin.
	originCell struct {
		Member, Latency, Error string
		State                  word
		Relayed                bool
		// Since is set where the state is not what it should be.
		Since instant
	}
	// conflictView is a conflict, and the members that met it.
	conflictView struct {
		*quoratev1.FileConflict
		Members []string
	}
	pinList struct {
		pager
		Pins []*quoratev1.Pin
	}
)

func readOrigins(ctx context.Context, r *reader) ([]part, error) {
	o, err := r.overview(ctx, "", 0)
	if err != nil {
		return nil, err
	}
	r.least = max(r.least, o.GetHeader().GetRevision())
	all, err := r.origins(ctx)
	if err != nil {
		return nil, err
	}
	pins, err := r.pins(ctx)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return []part{{template: "origin.head", data: originSummary{}}, {template: "origin.none"}, {template: "origin.pins", data: pins}}, nil
	}
	health, err := hurry(ctx, r.patience, func(ctx context.Context) (*quoratev1.GetOriginHealthResponse, error) {
		return quoratev1.NewFileServiceClient(r.conn).GetOriginHealth(ctx, &quoratev1.GetOriginHealthRequest{})
	})
	if err != nil {
		return nil, err
	}
	members := health.GetMembers()
	summary := originSummary{Any: true, Alerts: originAlarms(members)}
	if r.may(originCheckChange.method) {
		summary.Check = &action{ID: "check", Label: "Check now…", Path: root + originCheckChange.pattern, Dialog: true}
	}
	shown, long, err := originMembers.page(r, members)
	if err != nil {
		return nil, err
	}
	table := r.originTable(all, shown)
	table.Long = long
	return []part{
		{template: "origin.head", data: summary}, {template: "listing.search", data: long}, {template: "origin.table", data: table},
		{template: "origin.members", data: shown}, {template: "origin.conflicts", data: conflictViews(members)}, {template: "origin.pins", data: pins},
	}, nil
}

// originMembers has first the members that lack a place, then those that see an origin fail or don't answer.
var originMembers = listing[*quoratev1.MemberOrigins]{
	path: originPath, of: "members", short: memberColumns, size: memberColumns,
	names: func(m *quoratev1.MemberOrigins) []string { return []string{m.GetMember()} },
	severity: func(m *quoratev1.MemberOrigins) advice.Severity {
		switch {
		case len(m.GetUnhealthyPlaces()) > 0:
			return advice.Critical
		case m.GetError() != "", slices.ContainsFunc(m.GetOrigins(), func(h *quoratev1.OriginHealth) bool {
			tone := originStates[h.GetState()].Tone
			return tone == toneWarn || tone == toneBad
		}):
			return advice.Warning
		}
		return advice.Fine
	},
}

// origins lists all origins, by id.
func (r *reader) origins(ctx context.Context) ([]*quoratev1.RegisteredOrigin, error) {
	all, err := quoratev1.NewOriginServiceClient(r.conn).ListOrigins(ctx, &quoratev1.ListOriginsRequest{Read: r.local()})
	return all.GetOrigins(), err
}

// pins returns a page of them, or nil to a role that may not see them.
func (r *reader) pins(ctx context.Context) (list *pinList, err error) {
	if !r.may(quoratev1.OriginService_ListPins_FullMethodName) {
		return list, nil
	}
	found, err := quoratev1.NewOriginServiceClient(r.conn).ListPins(ctx, &quoratev1.ListPinsRequest{
		Read: r.local(), PageSize: listedPins, PageToken: r.arguments[afterPin],
	})
	if err != nil {
		return nil, err
	}
	const anchor = "#pins-title"
	list = &pinList{pager: pager{Of: "pins"}, Pins: found.GetPins()}
	if r.arguments[afterPin] != "" {
		list.First = root + originPath + anchor
	}
	if next := found.GetNextPageToken(); next != "" {
		list.Next = r.address(originPath, map[string]string{afterPin: next}) + anchor
	}
	return list, nil
}

// originAlarms has one alarm for each place without a healthy origin, whatever the number of members
// that see it so, and then one for each member that could not keep its files.
func originAlarms(members []*quoratev1.MemberOrigins) (alarms []alert) {
	places := map[string][]string{}
	for _, m := range members {
		for _, place := range m.GetUnhealthyPlaces() {
			places[place] = append(places[place], m.GetMember())
		}
	}
	for _, place := range slices.Sorted(maps.Keys(places)) {
		alarms = append(alarms, alert{
			Tone: toneBad, Title: "All origins at " + place + " are unhealthy",
			Text: "as seen by " + strings.Join(places[place], ", ") + ". What is served of their files from a cache is marked as stale.",
		})
	}
	for _, m := range members {
		if m.GetKeepError() != "" {
			alarms = append(alarms, alert{Tone: toneWarn, Title: m.GetMember() + " lacks files that it is to keep", Text: m.GetKeepError()})
		}
	}
	return alarms
}

func (r *reader) originTable(all []*quoratev1.RegisteredOrigin, members []*quoratev1.MemberOrigins) (t originTable) {
	for _, m := range members {
		t.Members = append(t.Members, m.GetMember())
	}
	for _, o := range all {
		row := originRow{Origin: o.GetOrigin(), Declared: o.GetDeclared()}
		for _, m := range members {
			row.Cells = append(row.Cells, newOriginCell(m, row.GetId()))
		}
		if !row.Declared && r.may(originEnabledChange.method) {
			row.Switch, t.Changes = switchOrigin(row.Origin), true
		}
		t.Rows = append(t.Rows, row)
	}
	// In the order in which they are preferred at each place.
	slices.SortStableFunc(t.Rows, func(a, b originRow) int {
		return cmp.Or(strings.Compare(a.GetPlace(), b.GetPlace()), cmp.Compare(a.GetPriority(), b.GetPriority()))
	})
	return t
}

func newOriginCell(m *quoratev1.MemberOrigins, origin string) originCell {
	c := originCell{Member: m.GetMember(), State: word{"not known yet", toneUnknown}}
	i := slices.IndexFunc(m.GetOrigins(), func(h *quoratev1.OriginHealth) bool { return h.GetOrigin() == origin })
	if i < 0 {
		if m.GetError() != "" {
			c.State.Text = "no answer"
		}
		return c
	}
	h := m.GetOrigins()[i]
	c.State, c.Error, c.Relayed = cmp.Or(originStates[h.GetState()], word{"unknown", toneUnknown}), h.GetError(), h.GetRelayed()
	if h.GetLatency() != nil {
		c.Latency = took(h.GetLatency().AsDuration())
	}
	if c.State.Tone == toneWarn || c.State.Tone == toneBad {
		c.Since = instant(h.GetSince().AsTime())
	}
	return c
}

// conflictViews lists each conflict once, by path.
func conflictViews(members []*quoratev1.MemberOrigins) (list []conflictView) {
	for _, m := range members {
		for _, c := range m.GetConflicts() {
			i := slices.IndexFunc(list, func(v conflictView) bool { return v.GetPath() == c.GetPath() && v.GetConflict() == c.GetConflict() })
			if i < 0 {
				i, list = len(list), append(list, conflictView{FileConflict: c})
			}
			list[i].Members = append(list[i].Members, m.GetMember())
		}
	}
	slices.SortStableFunc(list, func(a, b conflictView) int { return strings.Compare(a.GetPath(), b.GetPath()) })
	return list
}
