package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// eventPage is the most events that one call returns.
const eventPage = 1000

// eventList is all pages of a list as one, newest first.
type eventList struct {
	*quoratev1.ListEventsResponse
	// older says that the member could neither filter nor recall.
	older bool
}

// bounds says from when the list is complete, and whether that leaves out any of the time asked for.
func (l *eventList) bounds(request *quoratev1.ListEventsRequest) (text string, partial bool) {
	bounds, partial := story.Bounds(request, l.ListEventsResponse)
	var sentences []string
	for _, b := range bounds {
		sentences = append(sentences, strings.TrimSpace(b.Text+" "+moment(b.Since))+".")
	}
	if l.older && partial {
		sentences = []string{
			"Complete only since " + moment(l.GetHorizon().GetEverything()) + ".",
			l.GetHeader().GetMember() + " runs an older version and tells only what is in its memory: ask an upgraded member with --addr.",
		}
	}
	return strings.Join(sentences, " "), partial
}

// listEvents reads the newest events that match, up to limit, or all for 0.
func listEvents(ctx context.Context, group grpc.ClientConnInterface, asked *quoratev1.ListEventsRequest, limit uint) (*eventList, error) {
	request, all := proto.CloneOf(asked), &quoratev1.ListEventsResponse{}
	for !all.Complete && (limit == 0 || uint(len(all.Events)) < limit) {
		if request.Limit = eventPage; limit > 0 {
			request.Limit = uint32(min(eventPage, limit-uint(len(all.Events))))
		}
		page, err := nextEvents(ctx, group, request)
		if err == nil && page.GetHorizon() == nil || refusesKinds(err) {
			return listAtOlderMember(ctx, group, asked, limit)
		}
		if err != nil {
			return nil, err
		}
		// The first page says up to where the list goes, and the last from where.
		all.Header, all.Events = cmp.Or(all.Header, page.GetHeader()), append(all.Events, page.GetEvents()...)
		all.Complete, all.KnownFrom, all.Horizon = page.GetComplete(), page.GetKnownFrom(), page.GetHorizon()
	}
	return &eventList{ListEventsResponse: all}, nil
}

// nextEvents reads a page, and moves the request on to the one before it.
func nextEvents(ctx context.Context, group grpc.ClientConnInterface, request *quoratev1.ListEventsRequest) (*quoratev1.ListEventsResponse, error) {
	page, err := quoratev1.NewEventServiceClient(group).ListEvents(ctx, request)
	if n := len(page.GetEvents()); n > 0 {
		request.BeforeRevision, request.BeforeSequence = page.GetEvents()[n-1].GetRevision(), page.GetEvents()[n-1].GetSequence()
	}
	return page, err
}

// refusesKinds tells whether a member does not know a kind of event that this version does.
func refusesKinds(err error) bool {
	violations := fieldViolations(status.Convert(err))
	return len(violations) > 0 && strings.HasPrefix(violations[0].GetField(), "kinds[")
}

// listAtOlderMember reads all that a member remembers which ignores the filters, and applies them here.
func listAtOlderMember(ctx context.Context, group grpc.ClientConnInterface, asked *quoratev1.ListEventsRequest, limit uint) (*eventList, error) {
	all, err := rememberedEvents(ctx, group, asked)
	if err != nil {
		return nil, err
	}
	topologies := quoratev1.NewTopologyServiceClient(group)
	read := &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL, MinRevision: all.GetHeader().GetRevision()}
	current, err := topologies.GetTopology(ctx, &quoratev1.GetTopologyRequest{Read: read})
	if err != nil {
		return nil, err
	}
	var failure error
	filter := story.Filter{Request: asked, Topology: current.GetGeneration().GetTopology(), Difference: func(number uint64) *quoratev1.TopologyDifference {
		diff, err := topologies.DiffTopology(ctx, &quoratev1.DiffTopologyRequest{Read: read, From: number - 1, To: number})
		if err == nil {
			return &quoratev1.TopologyDifference{Changes: diff.GetChanges()}
		}
		if reasonOf(err) != fsm.ReasonGenerationCompacted {
			failure = err
		}
		return nil
	}}
	remembered := all.Events
	all.Events, all.Complete = nil, true
	for e := range filter.Apply(slices.Values(remembered)) {
		if failure != nil {
			return nil, failure
		}
		if limit > 0 && uint(len(all.Events)) == limit {
			all.Complete = false
			break
		}
		all.Events = append(all.Events, e)
	}
	return &eventList{all, true}, nil
}

// rememberedEvents reads the memory of a member back to the first revision asked for, with a horizon that says how far it reaches.
func rememberedEvents(ctx context.Context, group grpc.ClientConnInterface, asked *quoratev1.ListEventsRequest) (*quoratev1.ListEventsResponse, error) {
	request := &quoratev1.ListEventsRequest{Read: asked.GetRead(), Partition: asked.GetPartition(), Limit: eventPage}
	all := &quoratev1.ListEventsResponse{}
	for !all.Complete && (all.Header == nil || request.BeforeRevision >= asked.GetFromRevision()) {
		page, err := nextEvents(ctx, group, request)
		if err != nil {
			return nil, err
		}
		all.Header, all.Events = cmp.Or(all.Header, page.GetHeader()), append(all.Events, page.GetEvents()...)
		all.Complete, all.KnownFrom = page.GetComplete(), page.GetKnownFrom()
	}
	if all.KnownFrom > 1 {
		since := timestamppb.Now()
		for _, e := range all.Events {
			if e.GetWallTime() != nil && e.GetRevision() >= all.KnownFrom {
				since = e.GetWallTime()
			}
		}
		all.Horizon = &quoratev1.EventHorizon{Everything: since, Changes: since}
	}
	return all, nil
}
