package admin

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// alarmPath is where the alarms are, below root.
const alarmPath = "alarms"

// alarmSection is what people were told, and who is told.
var alarmSection = section{
	title: "Alarms", path: alarmPath,
	screens: []screen{{pattern: alarmPath, title: func(arguments) string { return "Alarms" }, read: readAlarms}},
	changes: []change{{
		pattern: alarmPath + "/test", params: []string{"receiver"}, method: quoratev1.AlarmService_TestAlarm_FullMethodName,
		plan: planAlarmTest, make: makeAlarmTest,
	}},
}

// Parts of the page of alarms.
type (
	alarmList struct {
		Rows    []alarmRow
		Omitted uint32
	}
	alarmRow struct {
		*quoratev1.Alarm
		State word
		// Next is what to do, while it is open.
		Next []string
		Told []deliveryRow
	}
	deliveryRow struct {
		Receiver string
		word
	}
	receiverList struct {
		Member string
		Rows   []receiverRow
	}
	receiverRow struct {
		*quoratev1.AlarmReceiver
		Test *action
	}
)

func (r *reader) alarms(ctx context.Context) (*quoratev1.ListAlarmsResponse, error) {
	return quoratev1.NewAlarmServiceClient(r.conn).ListAlarms(ctx, &quoratev1.ListAlarmsRequest{Read: r.local()})
}

func toldWord(text string, t story.Tone) word { return word{Text: text, Tone: tone(t)} }

func readAlarms(ctx context.Context, r *reader) ([]part, error) {
	if _, err := r.overview(ctx, "", 0); err != nil {
		return nil, err
	}
	answer, err := r.alarms(ctx)
	if err != nil {
		return nil, err
	}
	list := alarmList{Omitted: answer.GetOmitted()}
	for _, a := range answer.GetAlarms() {
		row := alarmRow{Alarm: a, State: toldWord(story.AlarmState(a))}
		if a.GetOpen() {
			row.Next = slices.Collect(strings.Lines(a.GetCause().GetNext()))
		}
		for _, d := range a.GetDeliveries() {
			row.Told = append(row.Told, deliveryRow{d.GetReceiver(), toldWord(story.Delivery(d))})
		}
		list.Rows = append(list.Rows, row)
	}
	receivers := receiverList{Member: answer.GetHeader().GetMember()}
	for _, receiver := range answer.GetReceivers() {
		row, name := receiverRow{AlarmReceiver: receiver}, receiver.GetName()
		if r.may(quoratev1.AlarmService_TestAlarm_FullMethodName) {
			row.Test = &action{ID: "test-" + name, Label: "Test " + name + "…", Dialog: true, Path: root + alarmPath + "/test?" + url.Values{"receiver": {name}}.Encode()}
		}
		receivers.Rows = append(receivers.Rows, row)
	}
	return []part{{template: "alarm.head"}, {template: "alarm.receivers", data: receivers}, {template: "alarm.list", data: list}}, nil
}

func planAlarmTest(ctx context.Context, r *reader) (plan, error) {
	answer, err := r.alarms(ctx)
	if err != nil {
		return plan{}, err
	}
	name, member := r.arguments["receiver"], answer.GetHeader().GetMember()
	i := slices.IndexFunc(answer.GetReceivers(), func(o *quoratev1.AlarmReceiver) bool { return o.GetName() == name })
	if i < 0 {
		return plan{}, notFound("receiver", fmt.Sprintf("%s has no receiver %q", member, name))
	}
	return plan{
		Title: "Test " + name, Template: "alarm.test", Data: receiverList{member, []receiverRow{{AlarmReceiver: answer.GetReceivers()[i]}}},
		Button: "Send a test", Back: root + alarmPath, Command: commandLine("alarm", "test", name),
	}, nil
}

func makeAlarmTest(ctx context.Context, r *reader, _ order) (done, error) {
	name := r.arguments["receiver"]
	if name == "" {
		return done{}, invalid("receiver", "is missing")
	}
	answer, err := quoratev1.NewAlarmServiceClient(r.conn).TestAlarm(ctx, &quoratev1.TestAlarmRequest{Receiver: name})
	if err != nil {
		return done{}, err
	}
	for _, result := range answer.GetResults() {
		if result.GetError() != "" {
			return done{}, status.Errorf(codes.FailedPrecondition, "The test of %s failed: %s", name, result.GetError())
		}
	}
	return done{text: fmt.Sprintf("%s took the test from %s. See that it has arrived.", name, answer.GetHeader().GetMember()), back: root + alarmPath}, nil
}
