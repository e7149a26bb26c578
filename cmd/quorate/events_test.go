package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// memberBeforeRecall answers lists of events as a member does that knows no filter by person or time, two events a page.
type memberBeforeRecall struct {
	grpc.ClientConnInterface
	events []*quoratev1.Event
}

func (m memberBeforeRecall) Invoke(_ context.Context, _ string, request, reply any, _ ...grpc.CallOption) error {
	switch q := request.(type) {
	case *quoratev1.ListEventsRequest:
		if slices.Contains(q.GetKinds(), "member_silent") {
			st, _ := status.New(codes.InvalidArgument, "no kind").WithDetails(&errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{{Field: "kinds[1]"}}})
			return st.Err()
		}
		rest := slices.DeleteFunc(slices.Clone(m.events), func(e *quoratev1.Event) bool {
			return q.GetBeforeRevision() > 0 && e.GetRevision() >= q.GetBeforeRevision()
		})
		proto.Merge(reply.(proto.Message), &quoratev1.ListEventsResponse{
			Header: &quoratev1.ResponseHeader{Member: "m3", Revision: 9}, Events: rest[:min(len(rest), 2)], Complete: len(rest) <= 2, KnownFrom: 4,
		})
	case *quoratev1.DiffTopologyRequest:
		reply.(*quoratev1.DiffTopologyResponse).Changes = []*quoratev1.TopologyChange{{Path: fmt.Sprintf("sets[s%d].mode", q.GetTo()), Before: "WARM"}}
	}
	return nil
}

func TestEventsOfAnOlderMemberAreFilteredHere(t *testing.T) {
	var member memberBeforeRecall
	for i, name := range []string{"otto", "ada", "otto", "ada", "ada"} {
		number := uint64(8 - i)
		member.events = append(member.events, story.OfGeneration(&quoratev1.Generation{
			Number: number, Revision: number, PublishedAt: &timestamppb.Timestamp{Seconds: int64(number) * 3600}, Actor: &quoratev1.Actor{Name: name, Role: "operator"},
		}))
	}
	member.events = append(member.events, &quoratev1.Event{Revision: 3, Body: &quoratev1.Event_MemberChanged{MemberChanged: &quoratev1.MemberChange{Change: "joined"}}})
	for _, c := range []struct {
		question story.Question
		limit    uint
		want     string
	}{
		{story.Question{By: "ada"}, 2, "[set s7 removed, by ada set s5 removed, by ada] false true"},
		{story.Question{Set: "s4"}, 0, "[set s4 removed, by ada] true true"},
		{story.Question{Since: "05:00", Until: "07:00"}, 0, "[set s6 removed, by otto set s5 removed, by ada] true false"},
		{story.Question{Kinds: []string{"member"}}, 0, "[member joined] true true"},
	} {
		request, _ := c.question.Request(time.Unix(9*3600, 0).UTC())
		list, err := listEvents(t.Context(), member, request, c.limit)
		if err != nil {
			t.Fatal(err)
		}
		var sentences []string
		for _, e := range list.GetEvents() {
			sentences = append(sentences, story.Tell(e).Sentence())
		}
		bounds, partial := list.bounds(request)
		if got := fmt.Sprint(sentences, list.GetComplete(), partial); got != c.want || partial != strings.Contains(bounds, "m3 runs an older version") {
			t.Errorf("%+v: %s (%s)\nwant %s", c.question, got, bounds, c.want)
		}
	}
}
