package alarms

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"quorate/clock"
	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// sendTimeout bounds the delivery of one message, and testTimeout that of a test, for which somebody waits.
	sendTimeout = 30 * time.Second
	testTimeout = 8 * time.Second
	// answerTime is what a test leaves of its caller's time, so that the receiver's silence is what is told.
	answerTime = 300 * time.Millisecond
	// A receiver that failed is tried again after minRetry, and then after twice as long each time.
	minRetry, maxRetry = 2 * time.Second, 2 * time.Minute
	// giveUpAfter is for how long an all-clear is tried. An open alarm is tried for as long as it is open.
	giveUpAfter = 24 * time.Hour
)

// courier sends one receiver what a book owes it.
type courier struct {
	*Alarms
	book book
	to   Receiver
	// pause is how long it waits after the last failure, which was at failedAt.
	pause    time.Duration
	failedAt time.Time
}

// round goes on until nothing is due, or something fails.
func (c *courier) round(ctx context.Context) {
	for c.sortByQuietHours(ctx) && time.Since(c.failedAt) >= c.pause {
		if c.next() == nil || c.book.confirm(ctx) != nil {
			return
		}
		// Only the state after the confirmation is known to have all that former leaders recorded.
		if alarm := c.next(); alarm == nil || !c.deliver(ctx, alarm) {
			return
		}
	}
}

// The states to which quiet hours, their end, and a receiver that takes a message move a delivery.
var (
	whenQuiet = map[string]string{fsm.DeliveryDue: fsm.DeliveryHeld, fsm.DeliveryClearDue: fsm.DeliveryClearHeld}
	whenAwake = map[string]string{fsm.DeliveryHeld: fsm.DeliveryDue, fsm.DeliveryClearHeld: fsm.DeliveryClearDue}
	whenTaken = map[string]string{fsm.DeliveryDue: fsm.DeliverySent, fsm.DeliveryClearDue: fsm.DeliveryClearSent}
)

func (c *courier) quiet(alarm *quoratev1.Alarm) bool {
	return c.Quiet.holds(c.to.Name, alarm.GetCause().GetSeverity(), c.Now())
}

// sortByQuietHours holds and releases messages, and reports whether the book took that.
func (c *courier) sortByQuietHours(ctx context.Context) bool {
	for _, alarm := range c.book.state().Alarms() {
		d, steps := fsm.DeliveryTo(alarm, c.to.Name), whenAwake
		if fsm.DeliveryOwed(d) && c.quiet(alarm) {
			steps = whenQuiet
		}
		if to, ok := steps[d.GetState()]; ok && record(ctx, c.book, alarm, d, to, "") != nil {
			return false
		}
	}
	return true
}

// next returns what is to be sent first: what failed least, so that a message which is always refused keeps no other back, and of that the worst, oldest alarm.
func (c *courier) next() *quoratev1.Alarm {
	due := slices.DeleteFunc(c.book.state().Alarms(), func(alarm *quoratev1.Alarm) bool {
		return whenTaken[fsm.DeliveryTo(alarm, c.to.Name).GetState()] == "" || c.quiet(alarm)
	})
	if len(due) == 0 {
		return nil
	}
	order := func(alarm *quoratev1.Alarm) []int {
		urgency := -1
		if alarm.GetOpen() {
			urgency = fsm.AlarmRank(alarm.GetCause().GetSeverity())
		}
		return []int{int(fsm.DeliveryTo(alarm, c.to.Name).GetFailures()), -urgency}
	}
	return slices.MinFunc(due, func(a, b *quoratev1.Alarm) int { return slices.Compare(order(a), order(b)) })
}

// deliver sends one message and records how that went. Who dies in between leaves it due, and it is sent again under the same id.
func (c *courier) deliver(ctx context.Context, alarm *quoratev1.Alarm) (sent bool) {
	d, message := fsm.DeliveryTo(alarm, c.to.Name), c.messageOf(alarm)
	sending, cancel := context.WithTimeout(ctx, sendTimeout)
	err := c.to.Send(sending, message)
	if cancel(); ctx.Err() != nil {
		return false
	}
	if _, partly := errors.AsType[*partlyTaken](err); err != nil && !partly {
		c.failed.Add(1)
		c.failedAt, c.pause = time.Now(), min(max(2*c.pause, minRetry), maxRetry)
		c.Logger.Warn("an alarm could not be sent, and is tried again", "receiver", c.to.Name, "id", message.ID, "error", wordsOf(err))
		_ = record(ctx, c.book, alarm, d, d.GetState(), wordsOf(err)) // The next failure is recorded too.
		return false
	}
	c.sent.Add(1)
	c.pause = 0
	c.Logger.Info("an alarm was sent", "receiver", c.to.Name, "id", message.ID, "title", message.Title)
	for record(ctx, c.book, alarm, d, whenTaken[d.GetState()], wordsOf(err)) != nil {
		if clock.Sleep(ctx, lookInterval) != nil {
			return false
		}
	}
	return true
}

func record(ctx context.Context, b book, alarm *quoratev1.Alarm, d *quoratev1.AlarmDelivery, to, failure string) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	return b.write(ctx, &logv1.Command{Body: &logv1.Command_RecordDelivery{RecordDelivery: &logv1.RecordDelivery{
		Number: alarm.GetNumber(), Severity: alarm.GetCause().GetSeverity(), Receiver: d.GetReceiver(), From: d.GetState(), To: to, Error: failure,
	}}})
}

// giveUp drops all-clears that are too old to be news, and shows what no courier of this member will send. What the book doesn't take comes again.
func (a *Alarms) giveUp(ctx context.Context, b book) {
	for _, alarm := range b.state().Alarms() {
		for _, d := range alarm.GetDeliveries() {
			switch {
			case !fsm.DeliveryOwed(d):
			case !alarm.GetOpen() && a.Now().Sub(alarm.GetClearedAt().AsTime()) > giveUpAfter:
				_ = record(ctx, b, alarm, d, fsm.DeliveryDropped, "")
			case d.GetFailures() == 0 && whenTaken[d.GetState()] != "" &&
				!slices.ContainsFunc(a.Config.Receivers, func(r Receiver) bool { return r.Name == d.GetReceiver() }):
				_ = record(ctx, b, alarm, d, d.GetState(), "alarms.receivers of "+a.Member+" has no "+d.GetReceiver())
			}
		}
	}
}

// Test sends a test in somebody's name to a receiver, or to all at once where none is named.
func (a *Alarms) Test(ctx context.Context, receiver, by string) (results []*quoratev1.TestAlarmResponse_Result) {
	limit := testTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)-answerTime)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	send := Sender.Send
	select {
	case a.testing <- struct{}{}:
		defer func() { <-a.testing }()
	case <-ctx.Done():
		send = func(Sender, context.Context, Message) error { return errors.New("not sent: another test is under way") }
	}
	var sending sync.WaitGroup
	message := a.testMessage(by)
	for _, r := range a.Config.Receivers {
		if receiver == "" || receiver == r.Name {
			result := &quoratev1.TestAlarmResponse_Result{Receiver: r.Name}
			results = append(results, result)
			sending.Go(func() { result.Error = wordsOf(send(r.Sender, ctx, message)) })
		}
	}
	sending.Wait()
	return results
}
