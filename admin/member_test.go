package admin

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestLostMemberIsShownWithoutADateOfContact(t *testing.T) {
	never := durationpb.New(neverHeard)
	o := &quoratev1.GetOverviewResponse{Header: &quoratev1.ResponseHeader{LeaderContactAge: never}, Members: []*quoratev1.Member{
		{Id: "m1", Reachable: true, LeaderContactAge: never, DataState: quoratev1.DataState_DATA_STATE_LOST, WaitsFor: "it waits to be replaced"},
		{Id: "m2", Reachable: true, Leader: true},
	}}
	g := newGroupView("m1", o, time.Now())
	if g.Led() || g.Contact != (instant{}) {
		t.Errorf("%+v", g)
	}
	if v := newAdviceView(&reader{group: o, now: time.Now()}, screen{}); len(v.Troubles) != 2 || !strings.Contains(v.Troubles[1].Text, "to be replaced") {
		t.Errorf("%+v", v)
	}
	if m := newMemberTable(o, &reader{now: time.Now()}, false).Members[0]; m.Lacks() != "lost" || m.Contact != (instant{}) {
		t.Errorf("%+v", m)
	}
}
