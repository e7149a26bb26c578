package fsm

import (
	"fmt"
	"testing"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestAlarmsMakeRoomFromWhatIsOver(t *testing.T) {
	s := New()
	apply := func(c *logv1.Command) *Refusal {
		outcomes, _, err := s.ApplyEntry(s.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{c}})
		if err != nil {
			t.Fatal(err)
		}
		return RefusalOf(outcomes[0])
	}
	raise := func(n int, receivers ...string) *Refusal {
		return apply(&logv1.Command{Body: &logv1.Command_RaiseAlarm{RaiseAlarm: &logv1.RaiseAlarm{
			Id: "a", Cause: &quoratev1.AlarmCause{Key: fmt.Sprint(n), Kind: "k", Severity: "warning"}, Receivers: receivers,
		}}})
	}
	raise(1, "chat")
	for n := 2; n <= MaxAlarms; n++ {
		raise(n)
	}
	if r := raise(0); r.GetReason() != ReasonTooManyAlarms {
		t.Fatalf("with all open, one more gets %v", r)
	}
	for _, n := range []uint64{1, MaxAlarms} {
		apply(&logv1.Command{Body: &logv1.Command_ClearAlarm{ClearAlarm: &logv1.ClearAlarm{Number: n}}})
	}
	// The first owes its all-clear, and so goes last.
	for i, goes := range []uint64{MaxAlarms, 1} {
		if !s.alarms.byNumber.Has(goes) {
			t.Fatalf("alarm %d went too early", goes)
		}
		if r := raise(-i); r != nil || s.alarms.byNumber.Has(goes) || !s.alarms.byNumber.Has(uint64(MaxAlarms+1+i)) {
			t.Fatalf("alarm %d did not make room for the next number: %v", goes, r)
		}
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
}
