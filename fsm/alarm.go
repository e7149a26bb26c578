package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// MaxAlarms is how many alarms are kept. The oldest one that is over makes room.
	MaxAlarms = 1024
	// MaxAlarmReceivers is the most receivers of one alarm.
	MaxAlarmReceivers = 16
	// MaxAlarmText is the longest detail of an alarm, and the longest advice, in bytes.
	MaxAlarmText = 1024
)

// The reasons for which commands of alarms are refused.
const (
	ReasonInvalidAlarm  = "INVALID_ALARM"
	ReasonTooManyAlarms = "TOO_MANY_ALARMS"
)

// AlarmRank orders the severities of alarms, the worst highest. It is -1 for what is none.
func AlarmRank(severity string) int {
	return slices.Index([]string{"notice", "warning", "critical"}, severity)
}

// alarms holds what people were told, and what they are still to be told. What is wrong is for the leader to see.
type alarms struct {
	byNumber tree.Map[uint64, *quoratev1.Alarm]
}

var alarmResource = resource{
	name:   "alarm",
	create: func(s *State) { s.alarms.byNumber = tree.New[uint64, *quoratev1.Alarm](cmp.Compare[uint64]) },
	share:  func(from, to *State) { to.alarms.byNumber = from.alarms.byNumber.Snapshot() },
	commands: []command{
		ownCommand(AlarmVersion, (*application).raiseAlarm),
		ownCommand(AlarmVersion, (*application).clearAlarm),
		ownCommand(AlarmVersion, (*application).recordDelivery),
	},
	records: []record{
		recordsIn(func(s *State) *tree.Map[uint64, *quoratev1.Alarm] { return &s.alarms.byNumber }, (*quoratev1.Alarm).GetNumber),
	},
	digest: func(s *State, d *digester) { digestSection(d, 40, &s.alarms.byNumber) },
	check:  (*State).checkAlarms,
}

// Alarms returns all that are kept, oldest first.
func (s *State) Alarms() []*quoratev1.Alarm {
	all := make([]*quoratev1.Alarm, 0, s.alarms.byNumber.Len())
	for _, alarm := range s.alarms.byNumber.All() {
		all = append(all, alarm)
	}
	return all
}

func checkAlarm(id string, c *quoratev1.AlarmCause, receivers []string) *Refusal {
	switch {
	case !validID(id):
		return invalid(ReasonInvalidAlarm, "id", "%s is no id: %s", quote(id), idForm)
	case !validID(c.GetKind()):
		return invalid(ReasonInvalidAlarm, "cause.kind", "%s is no kind: %s", quote(c.GetKind()), idForm)
	case AlarmRank(c.GetSeverity()) < 0:
		return invalid(ReasonInvalidAlarm, "cause.severity", "%s is not notice, warning or critical", quote(c.GetSeverity()))
	case c.GetSince() != nil && !c.GetSince().IsValid():
		return invalid(ReasonInvalidTime, "cause.since", "it must lie in the years 1 to 9999")
	case len(receivers) > MaxAlarmReceivers || slices.ContainsFunc(receivers, func(name string) bool { return !validID(name) }):
		return invalid(ReasonInvalidAlarm, "receivers", "they must be at most %d ids", MaxAlarmReceivers)
	}
	return firstRefusal(
		checkText("cause.set", c.GetSet(), MaxIDBytes), checkText("cause.server", c.GetServer(), MaxIDBytes),
		checkText("cause.key", c.GetKey(), MaxTextBytes), checkText("cause.title", c.GetTitle(), MaxTextBytes),
		checkText("cause.detail", c.GetDetail(), MaxAlarmText), checkText("cause.next", c.GetNext(), MaxAlarmText),
	)
}

func copyCause(c *quoratev1.AlarmCause) *quoratev1.AlarmCause {
	return &quoratev1.AlarmCause{
		Key: c.GetKey(), Kind: c.GetKind(), Set: c.GetSet(), Server: c.GetServer(), Severity: c.GetSeverity(),
		Title: c.GetTitle(), Detail: c.GetDetail(), Next: c.GetNext(), Since: copyTime(c.GetSince()),
	}
}

// raiseAlarm opens an alarm, unless one is open for the cause. That one gets the receivers that it lacks, and is sent again if it has got worse.
func (a *application) raiseAlarm(c *logv1.RaiseAlarm) (*logv1.Outcome, *Refusal) {
	if r := checkAlarm(c.GetId(), c.GetCause(), c.GetReceivers()); r != nil {
		return nil, r
	}
	all, key := a.Alarms(), c.GetCause().GetKey()
	same := slices.DeleteFunc(slices.Clone(all), func(o *quoratev1.Alarm) bool { return o.GetCause().GetKey() != key })
	alarm, news := &quoratev1.Alarm{Number: 1, Id: c.GetId(), Cause: copyCause(c.GetCause()), Open: true, RaisedAt: a.wallTime()}, true
	if i := slices.IndexFunc(same, (*quoratev1.Alarm).GetOpen); i >= 0 {
		alarm = proto.CloneOf(same[i])
		if news = AlarmRank(c.GetCause().GetSeverity()) > AlarmRank(alarm.GetCause().GetSeverity()); news {
			alarm.Cause = copyCause(c.GetCause())
			for _, d := range alarm.GetDeliveries() {
				d.State = DeliveryDue
			}
		}
	} else {
		if len(all) > 0 {
			alarm.Number = all[len(all)-1].GetNumber() + 1
		}
		if r := a.makeRoomForAlarm(all); r != nil {
			return nil, r
		}
	}
	for _, receiver := range c.GetReceivers() {
		if DeliveryTo(alarm, receiver) == nil && len(alarm.GetDeliveries()) < MaxAlarmReceivers {
			alarm.Deliveries = append(alarm.Deliveries, &quoratev1.AlarmDelivery{Receiver: receiver, State: DeliveryDue})
		}
	}
	for _, earlier := range same {
		a.dropAllClears(earlier, alarm)
	}
	a.alarms.byNumber.Set(alarm.GetNumber(), alarm)
	if news {
		a.emit(&quoratev1.Event{Body: &quoratev1.Event_AlarmRaised{AlarmRaised: alarm}})
	}
	return done(), nil
}

// makeRoomForAlarm forgets the oldest alarm that is over, and rather one of which all has been said.
func (a *application) makeRoomForAlarm(all []*quoratev1.Alarm) *Refusal {
	if len(all) < MaxAlarms {
		return nil
	}
	i := slices.IndexFunc(all, AlarmSettled)
	if i < 0 {
		i = slices.IndexFunc(all, func(o *quoratev1.Alarm) bool { return !o.GetOpen() })
	}
	if i < 0 {
		return refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyAlarms, "", "%d alarms are open, which is the most", MaxAlarms)
	}
	a.alarms.byNumber.Delete(all[i].GetNumber())
	return nil
}

// clearAlarm owes an all-clear to all who may have heard of the alarm. A delivery that is due may have arrived unrecorded, and so counts.
func (a *application) clearAlarm(c *logv1.ClearAlarm) (*logv1.Outcome, *Refusal) {
	alarm, _ := a.alarms.byNumber.Get(c.GetNumber())
	if !alarm.GetOpen() {
		return done(), nil
	}
	alarm = proto.CloneOf(alarm)
	alarm.Open, alarm.ClearedAt = false, a.wallTime()
	for _, d := range alarm.GetDeliveries() {
		if d.GetState() == DeliveryHeld && d.GetSentAt() == nil && d.GetFailures() == 0 {
			d.State = DeliveryDropped
		} else {
			d.State = DeliveryClearDue
		}
	}
	a.alarms.byNumber.Set(alarm.GetNumber(), alarm)
	a.emit(&quoratev1.Event{Body: &quoratev1.Event_AlarmCleared{AlarmCleared: alarm}})
	return done(), nil
}

func (s *State) checkAlarms() error {
	if n := s.alarms.byNumber.Len(); n > MaxAlarms {
		return fmt.Errorf("%d alarms are too many", n)
	}
	open := map[string]bool{}
	for number, alarm := range s.alarms.byNumber.All() {
		var receivers []string
		for _, d := range alarm.GetDeliveries() {
			ofAlarm := slices.Contains([]string{DeliveryDue, DeliveryHeld, DeliverySent}, d.GetState())
			ofAllClear := slices.Contains([]string{DeliveryClearDue, DeliveryClearHeld, DeliveryClearSent, DeliveryDropped}, d.GetState())
			if alarm.GetOpen() != ofAlarm || ofAlarm == ofAllClear || slices.Contains(receivers, d.GetReceiver()) {
				return fmt.Errorf("alarm %d has a delivery twice, or in a state that it can't have", number)
			}
			receivers = append(receivers, d.GetReceiver())
		}
		if r := checkAlarm(alarm.GetId(), alarm.GetCause(), receivers); r != nil {
			return fmt.Errorf("alarm %d: %w", number, r)
		}
		if key := alarm.GetCause().GetKey(); alarm.GetOpen() {
			if open[key] {
				return fmt.Errorf("alarm %d is open beside another of its cause", number)
			}
			open[key] = true
		}
	}
	return nil
}
