package story

import (
	"fmt"

	quoratev1 "quorate/proto/quorate/v1"
)

// AlarmState says whether an alarm is over, or how severe it is.
func AlarmState(a *quoratev1.Alarm) (string, Tone) {
	switch severity := a.GetCause().GetSeverity(); {
	case !a.GetOpen():
		return "cleared", Good
	case severity == "critical":
		return severity, Bad
	default:
		return severity, Warn
	}
}

// Delivery says how far a receiver has been told of an alarm.
func Delivery(d *quoratev1.AlarmDelivery) (string, Tone) {
	what := ""
	switch d.GetState() {
	case "clear-sent":
		what = "all-clear "
		fallthrough
	case "sent":
		if d.GetError() != "" {
			return what + d.GetError(), Warn
		}
		return what + "sent", Good
	case "clear-held":
		return "all-clear waits for the end of quiet hours", Off
	case "held":
		return "waits for the end of quiet hours", Off
	case "dropped":
		if d.GetFailures() > 0 {
			return "given up: " + d.GetError(), Warn
		}
		return "nothing more to tell", Off
	case "clear-due":
		what = "all-clear "
	}
	switch n := d.GetFailures(); n {
	case 0:
		return what + "being sent", Standby
	case 1:
		return what + "not sent, is tried again: " + d.GetError(), Bad
	default:
		return fmt.Sprintf("%snot sent in %d attempts, is tried again: %s", what, n, d.GetError()), Bad
	}
}

func (v *Line) tellAlarm(a *quoratev1.Alarm) {
	v.Set, v.Server = a.GetCause().GetSet(), a.GetCause().GetServer()
	state, tone := AlarmState(a)
	v.Text, v.Tone = fmt.Sprintf("alarm %s: %s", state, a.GetCause().GetTitle()), tone
}

func (v *Line) tellDelivered(e *quoratev1.AlarmDelivered) {
	v.Set, v.Server = e.GetCause().GetSet(), e.GetCause().GetServer()
	state, tone := Delivery(e.GetDelivery())
	v.Text, v.Tone = fmt.Sprintf("alarm to %s: %s", e.GetDelivery().GetReceiver(), state), tone
	v.note(e.GetCause().GetTitle())
}
