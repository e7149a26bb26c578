package story

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func hour(h int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: h * 3600} }

func TestBoundsSayFromWhenAnAnswerIsComplete(t *testing.T) {
	answer := &quoratev1.ListEventsResponse{Horizon: &quoratev1.EventHorizon{Everything: hour(9), Changes: hour(2), Partitions: hour(5)}}
	for want, request := range map[string]*quoratev1.ListEventsRequest{
		"Complete since 9; false":                       {Since: hour(9)},
		"Changes by people are complete since 6; false": {Since: hour(6), Actor: "ada"},
		"Changes by people are complete since 3; Placements and migrations of partitions only since 5; true": {Since: hour(3), ByPeople: true},
		"Changes by people are complete since 2; Placements and migrations of partitions only since 5; true": {ByPeople: true},
		"Complete only since 9; Publishes and changes by people are kept longer, since 2; true":              {Since: hour(6)},
	} {
		bounds, partial := Bounds(request, answer)
		got := ""
		for _, b := range bounds {
			got += fmt.Sprintf("%s %d; ", b.Text, b.Since.GetSeconds()/3600)
		}
		if got += fmt.Sprint(partial); got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}

func TestChangesByPeopleAreTheirDecisions(t *testing.T) {
	ada, step := &quoratev1.Actor{Name: "ada", Role: "operator"}, &quoratev1.Event_RolloutChanged{RolloutChanged: &quoratev1.Rollout{}}
	report := &quoratev1.PartitionChange{Transition: quoratev1.PartitionTransition_PARTITION_TRANSITION_REPORT}
	events := []*quoratev1.Event{
		{Revision: 10, RequestId: "devices", Actor: ada, Body: &quoratev1.Event_AdapterChanged{AdapterChanged: &quoratev1.AdapterChange{Change: "registered"}}},
		{Revision: 9, RequestId: "copy", Actor: ada, Body: &quoratev1.Event_PartitionChanged{PartitionChanged: report}},
		{Revision: 8, RequestId: "gate", Actor: ada, Body: &quoratev1.Event_InstanceChanged{InstanceChanged: &quoratev1.InstanceChange{}}},
		{Revision: 7, RequestId: "adapter", Actor: &quoratev1.Actor{Name: "dmi", Role: "adapter"}, Body: &quoratev1.Event_DevicesRemoved{}},
		{Revision: 6, Body: step},
		{Revision: 5, RequestId: "resume", Actor: ada, Body: step},
		{Revision: 5, RequestId: "publish", Actor: ada, Body: step},
		{Revision: 5, RequestId: "publish", Actor: ada, Body: &quoratev1.Event_ServingReleased{ServingReleased: &quoratev1.Serving{}}},
		{Revision: 5, RequestId: "publish", Actor: ada, Body: step},
		{Revision: 5, RequestId: "publish", Actor: ada, Body: &quoratev1.Event_TopologyPublished{}},
		{Revision: 4, RequestId: "oldest", Actor: ada, Body: step},
	}
	var got []string
	for e := range (Filter{Request: &quoratev1.ListEventsRequest{ByPeople: true}}).Apply(slices.Values(events)) {
		got = append(got, e.GetRequestId())
	}
	if fmt.Sprint(got) != "[resume publish oldest]" {
		t.Error(got)
	}
}

func TestAnEventWithoutATimeIsDatedByTheNext(t *testing.T) {
	events := []*quoratev1.Event{
		{Revision: 3, WallTime: hour(9), ClusterTime: durationpb.New(5 * time.Hour)},
		{Revision: 2, ClusterTime: durationpb.New(3 * time.Hour)},
		{Revision: 1, ClusterTime: durationpb.New(time.Hour)},
	}
	got := slices.Collect(Filter{Request: &quoratev1.ListEventsRequest{Since: hour(7), Until: hour(9)}}.Apply(slices.Values(events)))
	if len(got) != 1 || got[0].GetRevision() != 2 {
		t.Error(got)
	}
}

func TestDeedsAreTold(t *testing.T) {
	for want, r := range map[string]*quoratev1.AuditRecord{
		"/m1/: in maintenance [fan: loud]":   {Method: "SetMaintenance", Object: "m1", Detail: "on: fan: loud"},
		"/m1/: maintenance ended []":         {Method: "SetMaintenance", Object: "m1", Detail: "off"},
		"line-a//: roll-out resumed []":      {Method: "ResumeApply", Object: "line-a"},
		"//p1: migration to west begun [go]": {Method: "BeginMigration", Object: "p1", Detail: "west: go"},
		"//: a, b created at east []":        {Method: "CreatePartitions", Object: "a, b", Detail: "east"},
		"//: Later x [a: b]":                 {Method: "Later", Object: "x", Detail: "a: b"},
	} {
		v := Tell(OfRecord(r))
		if got := fmt.Sprintf("%s/%s/%s: %s %v", v.Set, v.Server, v.Partition, v.Text, v.Notes); got != want {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}

// A change that is added to the API is found after a restart too, unless it is named here.
func TestEveryChangeIsRecalled(t *testing.T) {
	left := []string{
		"PublishTopology", "RollbackTopology", "RollbackApply", // The generations have them.
		"RegisterDevices", "AnswerAudit", "RegisterInstance", "RemoveInstance", "ReportMigration", // Programs do them.
		"TestAlarm", // It changes nothing.
	}
	audited := 0
	protoregistry.GlobalFiles.RangeFilesByPackage("quorate.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				name := string(methods.Get(j).Name())
				if access, _ := proto.GetExtension(methods.Get(j).Options(), quoratev1.E_Access).(*quoratev1.Access); !access.GetAudited() {
					continue
				}
				audited++
				if e := OfRecord(&quoratev1.AuditRecord{Method: name}); KindOf(e).Name == "" && !slices.Contains(left, name) {
					t.Errorf("%s is not among the deeds, or of no kind", name)
				}
			}
		}
		return true
	})
	if audited < len(deeds) {
		t.Errorf("only %d changes were found", audited)
	}
}
