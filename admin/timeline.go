package admin

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// timelinePath is where the timeline is, below root.
const timelinePath = "timeline"

// timelineSection is one causal list of everything that changed: the events of the log, by
// revision.
var timelineSection = section{title: "Timeline", path: timelinePath, screens: []screen{{
	pattern: timelinePath,
	params:  []string{"noun", "kind", "set", "server", "partition", "before", "sequence"},
	title:   func(arguments) string { return "Timeline" },
	read:    readTimeline,
}}}

// timelineRows is how many events a page of the timeline has.
const timelineRows = 100

// timelineView is a page of the timeline.
type timelineView struct {
	Events []eventView
	// Older leads to the page before, empty if there is none; Newest leads to the first page from a later one.
	Older, Newest string
	// KnownFrom is the first revision that this member remembers, if there is something before.
	KnownFrom uint64
	Member    string
}

// timelineFilter is the form above it.
type timelineFilter struct {
	// Given is what is filtered by now.
	Given         arguments
	Resources     []string
	Kinds         []story.Kind
	Sets, Servers []string
	Active        bool
	Path          string
}

// eventView is an event, told to people.
type eventView struct {
	*quoratev1.Event
	story.Line
	// Change is the change of a level, nil of other events.
	Change *levelChange
	// Same says that the event above it is of the same revision: it was caused by the same command or decided at the same moment.
	Same bool
}

func newEventView(e *quoratev1.Event) eventView {
	v := eventView{Event: e, Line: story.Tell(e)}
	if c := e.GetLevelChanged(); c != nil {
		change := newLevelChange(c)
		v.Change, v.Text = &change, c.GetRole()
	}
	return v
}

func readTimeline(ctx context.Context, r *reader) ([]part, error) {
	o, err := r.overview(ctx, "", 0)
	if err != nil {
		return nil, err
	}
	request, err := r.eventsRequest(o.GetHeader().GetRevision())
	if err != nil {
		return nil, err
	}
	list, err := quoratev1.NewEventServiceClient(r.conn).ListEvents(ctx, request)
	if err != nil {
		return nil, err
	}
	v := timelineView{Member: o.GetHeader().GetMember()}
	for i, event := range list.GetEvents() {
		e := newEventView(event)
		e.Same = i > 0 && list.GetEvents()[i-1].GetRevision() == event.GetRevision()
		v.Events = append(v.Events, e)
	}
	if list.GetKnownFrom() > 1 && list.GetComplete() {
		v.KnownFrom = list.GetKnownFrom()
	}
	if n := len(list.GetEvents()); n > 0 && !list.GetComplete() {
		last := list.GetEvents()[n-1]
		v.Older = r.address(timelinePath, map[string]string{
			"before": strconv.FormatUint(last.GetRevision(), 10), "sequence": strconv.FormatUint(uint64(last.GetSequence()), 10),
		})
	}
	if r.arguments["before"] != "" {
		v.Newest = r.address(timelinePath, map[string]string{"before": "", "sequence": ""})
	}
	return []part{{template: "timeline.filter", data: r.filter(o)}, {template: "timeline.list", data: v}}, nil
}

// eventsRequest asks for a page of no later than a revision, so that the list tells nothing that the rest of the page doesn't know.
func (r *reader) eventsRequest(revision uint64) (*quoratev1.ListEventsRequest, error) {
	request := &quoratev1.ListEventsRequest{
		Read: r.local(), BeforeRevision: revision + 1, Limit: timelineRows, Set: r.arguments["set"], Server: r.arguments["server"],
		Partition: r.arguments["partition"],
	}
	if before := r.arguments["before"]; before != "" {
		var err error
		if request.BeforeRevision, err = strconv.ParseUint(before, 10, 64); err != nil || request.BeforeRevision == 0 {
			return nil, invalid("before", "is not a revision")
		}
		sequence, err := strconv.ParseUint(cmp.Or(r.arguments["sequence"], "0"), 10, 32)
		if err != nil {
			return nil, invalid("sequence", "is not the place of an event in its revision")
		}
		request.BeforeSequence = uint32(sequence)
	}
	for _, kind := range story.Kinds {
		if resource := r.arguments["noun"]; resource != "" && kind.Resource != resource {
			continue
		}
		if name := r.arguments["kind"]; name != "" && kind.Name != name {
			continue
		}
		request.Kinds = append(request.Kinds, kind.Name)
	}
	switch len(request.Kinds) {
	case 0:
		return nil, invalid("kind", "there are no events of this noun and kind")
	case len(story.Kinds):
		request.Kinds = nil
	}
	return request, nil
}

func (r *reader) filter(o *quoratev1.GetOverviewResponse) timelineFilter {
	f := timelineFilter{Given: r.arguments, Kinds: story.Kinds, Path: root + timelinePath}
	for _, kind := range story.Kinds {
		if !slices.Contains(f.Resources, kind.Resource) {
			f.Resources = append(f.Resources, kind.Resource)
		}
	}
	for _, set := range o.GetGeneration().GetTopology().GetSets() {
		f.Sets = append(f.Sets, set.GetId())
	}
	for _, m := range o.GetMembers() {
		f.Servers = append(f.Servers, m.GetId())
	}
	for _, name := range []string{"noun", "kind", "set", "server", "partition"} {
		f.Active = f.Active || r.arguments[name] != ""
	}
	return f
}
