package source

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"
)

// All in this file runs on the delivering goroutine.

const (
	// sparePublishes are under way beside one for each subscription, up to maxPublishes.
	sparePublishes = 3
	maxPublishes   = 10
	// maxGap is the most messages that are asked for again. Sources keep few.
	maxGap = 100
)

var errSilent = errors.New("it has fallen silent")

// publishing is the state of the Publish requests of a feed.
type publishing struct {
	underWay int
	most     int // that the source takes
	acks     []*ua.SubscriptionAcknowledgement
	checking bool // check is queued
	// excused is when we last kept the source waiting for requests, so that it could not speak.
	excused time.Time
}

// publish sends Publish requests until enough are under way (Part 4 §5.14.5).
func (f *feed) publish() {
	for f.lock() {
		p := &f.publishing
		if len(f.subs) == 0 || p.underWay >= min(len(f.subs)+sparePublishes, p.most) {
			f.unlock()
			return
		}
		request, sent := &ua.PublishRequest{SubscriptionAcknowledgements: p.acks}, time.Now()
		p.underWay, p.acks = p.underWay+1, nil
		f.unlock()
		answer := func(response ua.Response, err error) {
			arrived := time.Now()
			if err = f.c.judge(err); f.lock() {
				f.o.post(func() { f.published(response, err, sent, arrived) })
				f.unlock()
			}
		}
		if err := f.c.session.Send(f.c.ctx, request, answer); err != nil {
			answer(nil, err)
			return
		}
	}
}

// published handles the outcome of a Publish request. After an error the next one waits for check,
// so that a source which refuses them all is not asked without pause.
func (f *feed) published(response ua.Response, err error, sent, arrived time.Time) {
	if r, ok := response.(*ua.PublishResponse); ok {
		f.receive(r.SubscriptionID, r.NotificationMessage)
	} else if err == nil {
		err = ua.StatusBadUnknownResponse
	}
	if !f.lock() {
		return
	}
	p := &f.publishing
	p.underWay--
	if time.Since(arrived) > f.c.cfg.Timeout/3 {
		p.excused = time.Now()
	}
	switch {
	case errors.Is(err, ua.StatusBadTooManyPublishRequests):
		p.most = max(min(p.most, len(f.subs)+sparePublishes)-1, 1)
	case errors.Is(err, ua.StatusBadNoSubscription):
		for _, sub := range slices.Clone(f.subs) {
			if sub.created.Before(sent) {
				f.abandon(sub, err)
			}
		}
	}
	f.unlock()
	if err == nil {
		f.publish()
	}
}

// check gives up subscriptions that have not even sent their keep-alive.
func (f *feed) check() {
	if !f.lock() {
		return
	}
	f.publishing.checking = false
	for _, sub := range slices.Clone(f.subs) {
		if min(time.Since(sub.heard), time.Since(f.publishing.excused)) > sub.keepAlive+f.c.cfg.Timeout {
			f.abandon(sub, errSilent)
		}
	}
	f.unlock()
	f.publish()
}

// receive hands a message on, and before it those that are missing.
func (f *feed) receive(id uint32, message *ua.NotificationMessage) {
	f.o.mu.Lock() // What arrived before a loss is still delivered.
	var sub *subscription
	if i := slices.IndexFunc(f.subs, func(sub *subscription) bool { return sub.id == id }); i >= 0 {
		sub = f.subs[i]
		sub.heard = time.Now()
	}
	f.o.mu.Unlock()
	if sub == nil {
		return
	}
	if err := f.inOrder(sub, message); err != nil && f.lock() {
		f.abandon(sub, err)
		f.unlock()
	}
}

// inOrder goes by sequence numbers, of which a keep-alive has the next (Part 4 §5.14.1.1).
func (f *feed) inOrder(sub *subscription, message *ua.NotificationMessage) error {
	number, keepAlive := message.SequenceNumber, len(message.NotificationData) == 0
	switch ahead := int32(number - sub.next); {
	case keepAlive && (ahead <= 0 || number == 0), ahead < 0 && slices.Contains(sub.mended, number):
		return nil
	case ahead < 0 || ahead > maxGap || number == 0:
		return fmt.Errorf("message %d came where %d was due", number, sub.next)
	}
	for sub.next != number {
		ctx, cancel := context.WithTimeout(f.c.ctx, f.c.cfg.Timeout) // All values wait for it.
		again, err := exchange[*ua.RepublishResponse](ctx, f.c, &ua.RepublishRequest{SubscriptionID: sub.id, RetransmitSequenceNumber: sub.next})
		cancel()
		if err != nil {
			return fmt.Errorf("message %d is lost: %w", sub.next, err)
		}
		sub.mended = append(sub.mended[max(len(sub.mended)-maxGap, 0):], sub.next)
		if err := f.take(sub, again.NotificationMessage); err != nil {
			return err
		}
	}
	if keepAlive {
		return nil
	}
	return f.take(sub, message)
}

// take delivers the message that is due.
func (f *feed) take(sub *subscription, message *ua.NotificationMessage) error {
	f.o.mu.Lock()
	f.publishing.acks = append(f.publishing.acks, &ua.SubscriptionAcknowledgement{SubscriptionID: sub.id, SequenceNumber: sub.next})
	f.o.mu.Unlock()
	sub.next = sub.next%math.MaxUint32 + 1 // 0 is never used.
	t := f.c.toGroup(f.c.ctx)
	for _, data := range message.NotificationData {
		switch n := data.Value.(type) {
		case *ua.DataChangeNotification:
			f.takeValues(t, sub, n.MonitoredItems)
		case *ua.EventNotificationList:
			f.takeEvents(t, sub, n.Events)
		case *ua.StatusChangeNotification:
			return fmt.Errorf("the source has ended it: %w", n.Status)
		case nil:
		default:
			return fmt.Errorf("a notification can't be read: %w", ua.StatusBadDecodingError)
		}
	}
	return t.err
}

// item returns nil for a handle that is not of that subscription any more. Once the connection is
// lost, items are of none; they hear of that after the messages that came before.
func (f *feed) item(sub *subscription, handle uint32) *Monitored {
	if m := f.o.items[handle]; m != nil && (m.sub == sub || f.o.feed != f) {
		return m
	}
	return nil
}

func (f *feed) takeValues(t *translator, sub *subscription, changes []*ua.MonitoredItemNotification) {
	items := make([]*Monitored, len(changes))
	f.o.mu.Lock()
	for i, change := range changes {
		m := f.item(sub, change.ClientHandle)
		// Few servers take an item up again when its node comes back.
		if items[i] = m; m != nil && nodeIsGone(change.Value.Status) && f.o.feed == f {
			m.status = change.Value.Status
			f.retryLater(m)
		}
	}
	f.o.mu.Unlock()
	for i, m := range items {
		v := changes[i].Value
		if m == nil || nodeIsGone(v.Status) && m.told == v.Status {
			continue
		}
		if t.dataValue(v); t.err != nil {
			return
		}
		m.tell(v)
	}
}

func nodeIsGone(status ua.StatusCode) bool {
	return status == ua.StatusBadNodeIDUnknown || status == ua.StatusBadNodeIDInvalid
}

func (f *feed) takeEvents(t *translator, sub *subscription, events []*ua.EventFieldList) {
	for _, event := range events {
		f.o.mu.Lock()
		m := f.item(sub, event.ClientHandle)
		f.o.mu.Unlock()
		if m == nil || m.item.Event == nil {
			continue
		}
		for _, field := range event.EventFields {
			t.variant(field)
		}
		if t.err == nil && !m.gone.Load() {
			m.item.Event(event.EventFields)
		}
	}
}
