package rpc

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestLevelHistoryHasSilencesApart(t *testing.T) {
	t.Parallel()
	n := openNode(t, node.Limits{})
	conn := serve(t, Config{Node: n}).dial(t, nil)
	at := func(second int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: second} }
	for _, command := range []*logv1.Command{
		{Body: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Id: "m1", CommandVersion: fsm.CommandVersion}}},
		{Body: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Id: "m2", CommandVersion: fsm.CommandVersion}}},
		{Body: &logv1.Command_RecordLevels{RecordLevels: &logv1.RecordLevels{Changes: []*quoratev1.LevelChange{
			{Server: "m1", Number: 1, At: at(10)}, {Server: "m1", Number: 2, At: at(50)},
		}}}},
		{Body: &logv1.Command_BeginSilence{BeginSilence: &logv1.BeginSilence{Member: "m2", Since: at(20)}}},
		{Body: &logv1.Command_RecordQuorumLoss{RecordQuorumLoss: &logv1.RecordQuorumLoss{Since: at(30), Until: at(40)}}},
	} {
		if outcome, err := n.Propose(testContext(t), command); err != nil || refused(outcome) != nil {
			t.Fatal(err, refused(outcome))
		}
	}
	serving := quoratev1.NewServingServiceClient(conn)
	for want, request := range map[string]*quoratev1.ListLevelChangesRequest{
		"50 10 @30 m2@20": {},
		"50 10 @30":       {Server: "m1"},
		"50 @30 m2@20":    {Since: at(35)},
		"50 m2@20":        {Since: at(45), Limit: 1},
		"50 @30 more":     {Limit: 1},
	} {
		answer, err := serving.ListLevelChanges(testContext(t), request)
		var got []string
		for _, c := range answer.GetChanges() {
			got = append(got, fmt.Sprint(c.GetAt().GetSeconds()))
		}
		for _, s := range answer.GetSilences() {
			got = append(got, fmt.Sprint(s.GetMember(), "@", s.GetSince().GetSeconds()))
		}
		if answer.GetMore() {
			got = append(got, "more")
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%v: %v, %v, want %s", request, got, err, want)
		}
	}
	_, err := serving.ListLevelChanges(testContext(t), &quoratev1.ListLevelChangesRequest{Since: &timestamppb.Timestamp{Nanos: -1}})
	if err == nil || !strings.Contains(err.Error(), "since") {
		t.Errorf("a time that is none: %v", err)
	}
}
