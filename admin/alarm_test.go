package admin

import (
	"net/http"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

// alarmAnswers are an alarm that one receiver does not take, nor a test.
func alarmAnswers() map[string]proto.Message {
	header := &quoratev1.ResponseHeader{Member: "m1"}
	return map[string]proto.Message{
		quoratev1.AlarmService_ListAlarms_FullMethodName: &quoratev1.ListAlarmsResponse{
			Header: header, Receivers: []*quoratev1.AlarmReceiver{{Name: "chat", Type: "webhook", Rules: []string{"critical, after 15s"}}},
			Alarms: []*quoratev1.Alarm{{
				Id: "a", Open: true, Cause: &quoratev1.AlarmCause{Severity: "critical", Title: "m2 does not answer", Next: "Start m2.", Since: timestamppb.Now()},
				Deliveries: []*quoratev1.AlarmDelivery{{Receiver: "chat", State: "due", Failures: 3, Error: "404: <b>gone"}, {Receiver: "shift", State: "held"}},
			}},
		},
		quoratev1.AlarmService_TestAlarm_FullMethodName: &quoratev1.TestAlarmResponse{
			Header: header, Results: []*quoratev1.TestAlarmResponse_Result{{Receiver: "chat", Error: "404: <b>gone"}},
		},
	}
}

func TestThePageOfAlarms(t *testing.T) {
	s := serve(t, operator, Limits{})
	s.get(t, "/ui/alarms").wants(t, http.StatusOK,
		"m2 does not answer", "Start m2.", "not sent in 3 attempts, is tried again: 404: &lt;b&gt;gone", "waits for the end of quiet hours", "Test chat…")
	form := s.get(t, "/ui/alarms/test?receiver=chat")
	form.wants(t, http.StatusOK, "quorate alarm test chat")
	s.do(t, http.MethodPost, "/ui/alarms/test", hiddenFields(form.body)).wants(t, http.StatusConflict, "The test of chat failed: 404: &lt;b&gt;gone")
	s.get(t, "/ui/alarms/test?receiver=x").wants(t, http.StatusNotFound, "m1 has no receiver")
	serve(t, viewer, Limits{}).get(t, "/ui/alarms").lacks(t, "Test chat…", "could not be rendered")
}
