package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// The states of a delivery (AlarmDelivery.state).
const (
	DeliveryDue       = "due"
	DeliveryHeld      = "held"
	DeliverySent      = "sent"
	DeliveryClearDue  = "clear-due"
	DeliveryClearHeld = "clear-held"
	DeliveryClearSent = "clear-sent"
	DeliveryDropped   = "dropped"
)

// deliverySteps says where a delivery that is owed may go. What was held becomes due before it is sent, so that "held" means that it can't have arrived.
var deliverySteps = map[string][]string{
	DeliveryDue:       {DeliveryDue, DeliveryHeld, DeliverySent},
	DeliveryHeld:      {DeliveryDue},
	DeliveryClearDue:  {DeliveryClearDue, DeliveryClearHeld, DeliveryClearSent, DeliveryDropped},
	DeliveryClearHeld: {DeliveryClearDue, DeliveryDropped},
}

// DeliveryOwed says whether a receiver is still to be told something.
func DeliveryOwed(d *quoratev1.AlarmDelivery) bool { return deliverySteps[d.GetState()] != nil }

// AlarmSettled says whether an alarm is over, and all has been said of it.
func AlarmSettled(alarm *quoratev1.Alarm) bool {
	return !alarm.GetOpen() && !slices.ContainsFunc(alarm.GetDeliveries(), DeliveryOwed)
}

// DeliveryTo returns the delivery of an alarm to a receiver, nil if it has none.
func DeliveryTo(alarm *quoratev1.Alarm, receiver string) *quoratev1.AlarmDelivery {
	for _, d := range alarm.GetDeliveries() {
		if d.GetReceiver() == receiver {
			return d
		}
	}
	return nil
}

// dropAllClears keeps the all-clear of an earlier alarm from those who are told that the same is wrong again: it is no longer true.
func (a *application) dropAllClears(earlier, again *quoratev1.Alarm) {
	if earlier.GetOpen() || AlarmSettled(earlier) || !a.alarms.byNumber.Has(earlier.GetNumber()) {
		return
	}
	earlier = proto.CloneOf(earlier)
	for _, d := range earlier.GetDeliveries() {
		if now := DeliveryTo(again, d.GetReceiver()); now != nil && DeliveryOwed(d) {
			// Who heard of the earlier one is owed an all-clear still, even if quiet hours hide the later one.
			d.State, now.SentAt = DeliveryDropped, copyTime(d.GetSentAt())
		}
	}
	a.alarms.byNumber.Set(earlier.GetNumber(), earlier)
}

// recordDelivery moves a delivery on. Of the failures in a row only the first is an event.
func (a *application) recordDelivery(c *logv1.RecordDelivery) (*logv1.Outcome, *Refusal) {
	if !slices.Contains(deliverySteps[c.GetFrom()], c.GetTo()) {
		return nil, invalid(ReasonInvalidAlarm, "to", "a delivery does not go from %s to %s", quote(c.GetFrom()), quote(c.GetTo()))
	}
	if r := checkText("error", c.GetError(), MaxTextBytes); r != nil {
		return nil, r
	}
	alarm, _ := a.alarms.byNumber.Get(c.GetNumber())
	if DeliveryTo(alarm, c.GetReceiver()).GetState() != c.GetFrom() || alarm.GetCause().GetSeverity() != c.GetSeverity() {
		return done(), nil
	}
	alarm = proto.CloneOf(alarm)
	d, news := DeliveryTo(alarm, c.GetReceiver()), true
	switch d.State = c.GetTo(); d.GetState() {
	case c.GetFrom():
		d.Failures, d.Error, news = d.GetFailures()+1, c.GetError(), d.GetFailures() == 0
	case DeliverySent:
		d.SentAt, d.Failures, d.Error = a.wallTime(), 0, c.GetError()
	case DeliveryClearSent:
		d.ClearSentAt, d.Failures, d.Error = a.wallTime(), 0, c.GetError()
	default:
		news = false
	}
	a.alarms.byNumber.Set(alarm.GetNumber(), alarm)
	if news {
		a.emit(&quoratev1.Event{Body: &quoratev1.Event_AlarmDelivered{AlarmDelivered: &quoratev1.AlarmDelivered{Id: alarm.GetId(), Cause: alarm.GetCause(), Delivery: d}}})
	}
	return done(), nil
}
