package rpc

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// ReasonNoReceivers says that a member's configuration names nobody to send alarms to.
const ReasonNoReceivers = "NO_RECEIVERS"

// listedAlarms is how many alarms are listed for who names no limit.
const listedAlarms = 100

// Alarms is a member's own part in alarms, as *alarms.Alarms gives it.
type Alarms interface {
	Receivers() []*quoratev1.AlarmReceiver
	// Own returns the alarms that the member raised for want of a leader.
	Own() []*quoratev1.Alarm
	// Test sends a test in somebody's name to a receiver, or to all where none is named.
	Test(ctx context.Context, receiver, by string) []*quoratev1.TestAlarmResponse_Result
}

type alarmService struct {
	quoratev1.UnimplementedAlarmServiceServer
	server *Server
}

// ListAlarms returns the alarms of the log and those of this member, what needs attention first.
func (a *alarmService) ListAlarms(ctx context.Context, request *quoratev1.ListAlarmsRequest) (*quoratev1.ListAlarmsResponse, error) {
	view, header, err := a.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	answer, all := &quoratev1.ListAlarmsResponse{Header: header}, view.State.Alarms()
	if own := a.server.config.Alarms; own != nil {
		answer.Receivers, all = own.Receivers(), append(all, own.Own()...)
	}
	rank := func(alarm *quoratev1.Alarm) int {
		switch {
		case alarm.GetOpen():
			return 0
		case !fsm.AlarmSettled(alarm):
			return 1
		}
		return 2
	}
	slices.Reverse(all)
	slices.SortStableFunc(all, func(x, y *quoratev1.Alarm) int {
		return cmp.Or(rank(x)-rank(y), y.GetRaisedAt().AsTime().Compare(x.GetRaisedAt().AsTime()))
	})
	n := min(fitting(all, a.server.config.Limits.MaxPageBytes), int(cmp.Or(request.GetLimit(), listedAlarms)))
	answer.Alarms, answer.Omitted = all[:n], uint32(len(all)-n)
	return answer, nil
}

// TestAlarm sends a test. That a receiver does not take it is an answer, and no error.
func (a *alarmService) TestAlarm(ctx context.Context, request *quoratev1.TestAlarmRequest) (*quoratev1.TestAlarmResponse, error) {
	var names []string
	own, header := a.server.config.Alarms, headerOf(a.server.config.Node.Local())
	if own != nil {
		for _, receiver := range own.Receivers() {
			names = append(names, receiver.GetName())
		}
	}
	if len(names) == 0 {
		return nil, newStatus(failure{code: codes.FailedPrecondition, reason: ReasonNoReceivers},
			header.GetMember()+" has nobody to send alarms to: add alarms.receivers to the configuration of every member", nil).Err()
	}
	if name := request.GetReceiver(); name != "" && !slices.Contains(names, name) {
		return nil, invalid("receiver", "%s has no receiver %q, only %s", header.GetMember(), name, strings.Join(names, ", "))
	}
	return &quoratev1.TestAlarmResponse{Header: header, Results: own.Test(ctx, request.GetReceiver(), callerFrom(ctx).name)}, nil
}
