package admin

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"
	_ "time/tzdata" // The browser names its zone, which this machine need not know.

	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// timelinePath is where the timeline is, below root.
const timelinePath = "timeline"

// timelineFilters are the arguments that the form has; each is also a flag of "quorate events".
var timelineFilters = []string{"by", "since", "until", "set", "server", "partition", "kind"}

// timelineSection is one causal list of everything that changed: the events of the log, by
// revision.
var timelineSection = section{title: "Timeline", path: timelinePath, screens: []screen{{
	pattern: timelinePath,
	params:  append([]string{"people", "zone", "before", "sequence"}, timelineFilters...),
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
	// Bounds say from when it is complete; Partial says that this leaves out some of the time asked for.
	Bounds  []story.Bound
	Partial bool
	// Since and Until are what the typed times were taken for, in Zone.
	Since, Until, Zone string
	// People are those on this page, to be offered in the form.
	People []string
	// Audits says that the visitor is told all that people change.
	Audits  bool
	Command string
}

// timelineFilter is the form above it.
type timelineFilter struct {
	// Given is what is filtered by now.
	Given         arguments
	Resources     []string
	Kinds         []story.Kind
	Sets, Servers []string
	Active        bool
	// Path is the timeline without filters; Everything and People are with those of the form.
	Path, Everything, People string
	// Wrong is what can't be understood of the form.
	Wrong *story.FieldError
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
	filter := r.filter(o)
	// Without a script there is no zone, which is UTC; so is one that is not known. The page says which it took.
	zone, err := time.LoadLocation(r.arguments["zone"])
	if err != nil {
		zone = time.UTC
	}
	// To the minute, so that "8h" does not move the page with each look.
	request, wrong := r.question().Request(r.now.Truncate(time.Minute).In(zone))
	if wrong != nil {
		// The form stays, with what was typed.
		filter.Wrong = wrong
		return []part{{template: "timeline.filter", data: filter}}, nil
	}
	if err := r.place(request, o.GetHeader().GetRevision()); err != nil {
		return nil, err
	}
	list, err := quoratev1.NewEventServiceClient(r.conn).ListEvents(ctx, request)
	if err != nil {
		return nil, err
	}
	v := r.timeline(list)
	v.Bounds, v.Partial = story.Bounds(request, list)
	v.Since, v.Until, v.Zone = minuteIn(zone, request.GetSince()), minuteIn(zone, request.GetUntil()), zone.String()
	return []part{{template: "timeline.filter", data: filter}, {template: "timeline.list", data: v}}, nil
}

func minuteIn(zone *time.Location, t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().In(zone).Format("Mon 2006-01-02 15:04")
}

func (r *reader) question() story.Question {
	a := r.arguments
	q := story.Question{People: a["people"] != "", By: a["by"], Since: a["since"], Until: a["until"], Set: a["set"], Server: a["server"], Partition: a["partition"]}
	if a["kind"] != "" {
		q.Kinds = []string{a["kind"]}
	}
	return q
}

// place makes a request one for a page of no later than a revision, so that the list tells nothing that the rest of the page doesn't know.
func (r *reader) place(request *quoratev1.ListEventsRequest, revision uint64) (err error) {
	request.Read, request.BeforeRevision, request.Limit = r.local(), revision+1, timelineRows
	before := r.arguments["before"]
	if before == "" {
		return nil
	}
	if request.BeforeRevision, err = strconv.ParseUint(before, 10, 64); err != nil || request.BeforeRevision == 0 {
		return invalid("before", "is not a revision")
	}
	sequence, err := strconv.ParseUint(cmp.Or(r.arguments["sequence"], "0"), 10, 32)
	if err != nil {
		return invalid("sequence", "is not the place of an event in its revision")
	}
	request.BeforeSequence = uint32(sequence)
	return nil
}

func (r *reader) timeline(list *quoratev1.ListEventsResponse) timelineView {
	v := timelineView{Audits: r.may(quoratev1.AuditService_ListAuditRecords_FullMethodName)}
	for i, event := range list.GetEvents() {
		e := newEventView(event)
		e.Text, e.Same = e.Sentence(), i > 0 && list.GetEvents()[i-1].GetRevision() == event.GetRevision()
		v.Events = append(v.Events, e)
		if name := event.GetActor().GetName(); name != "" && !slices.Contains(v.People, name) {
			v.People = append(v.People, name)
		}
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
	command := []string{"events"}
	if r.arguments["people"] != "" {
		command = append(command, "--people")
	}
	for _, name := range timelineFilters {
		if value := r.arguments[name]; value != "" {
			command = append(command, "--"+name, value)
		}
	}
	v.Command = commandLine(command...)
	return v
}

func (r *reader) filter(o *quoratev1.GetOverviewResponse) timelineFilter {
	f := timelineFilter{
		Given: r.arguments, Resources: story.Resources, Kinds: story.Kinds, Path: root + timelinePath,
		Everything: r.address(timelinePath, map[string]string{"people": "", "before": "", "sequence": ""}),
		People:     r.address(timelinePath, map[string]string{"people": "1", "before": "", "sequence": ""}),
	}
	for _, set := range o.GetGeneration().GetTopology().GetSets() {
		f.Sets = append(f.Sets, set.GetId())
	}
	for _, m := range o.GetMembers() {
		f.Servers = append(f.Servers, m.GetId())
	}
	// What is gone still has a past.
	f.Sets, f.Servers = including(f.Sets, r.arguments["set"]), including(f.Servers, r.arguments["server"])
	f.Active = slices.ContainsFunc(timelineFilters, func(name string) bool { return r.arguments[name] != "" })
	return f
}

func including(list []string, name string) []string {
	if name == "" || slices.Contains(list, name) {
		return list
	}
	return append(list, name)
}
