package story

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

// Bound is a sentence that says from when a list is complete. It ends with its time, if it has one.
type Bound struct {
	Text  string
	Since *timestamppb.Timestamp
}

// Bounds say from when the answer to a request is complete, and whether that leaves out any of the time that was asked for.
func Bounds(q *quoratev1.ListEventsRequest, answer *quoratev1.ListEventsResponse) (bounds []Bound, partial bool) {
	h := answer.GetHorizon()
	if h.GetEverything() == nil {
		return []Bound{{Text: "Complete since the group began"}}, false
	}
	covers := func(t *timestamppb.Timestamp) bool {
		return t == nil || q.GetSince() != nil && !q.GetSince().AsTime().Before(t.AsTime())
	}
	if covers(h.GetEverything()) {
		return []Bound{{"Complete since", q.GetSince()}}, false
	}
	if !q.GetByPeople() && q.GetActor() == "" {
		bounds, partial = []Bound{{"Complete only since", h.GetEverything()}}, true
		if proto.Equal(h.GetChanges(), h.GetEverything()) {
			return bounds, true
		}
		bounds = append(bounds, Bound{"Publishes and changes by people are kept longer, since", h.GetChanges()})
	} else if partial = !covers(h.GetChanges()); partial {
		bounds = []Bound{{"Changes by people are complete since", h.GetChanges()}}
	} else {
		bounds = []Bound{{"Changes by people are complete since", q.GetSince()}}
	}
	for _, b := range []Bound{
		{"Placements and migrations of partitions only since", h.GetPartitions()},
		{"New partitions, pins and changes of devices only since", h.GetRoutine()},
	} {
		if !covers(b.Since) {
			bounds, partial = append(bounds, b), true
		}
	}
	return bounds, partial
}
