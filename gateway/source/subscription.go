package source

import (
	"math"
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"
)

const (
	// minLifetime is how long a source is asked to keep a subscription that gets no Publish request.
	minLifetime = 30 * time.Second
	// maxNotifications bounds one message, so that decoding it keeps no other answer waiting long.
	maxNotifications = 5_000
)

// publishingIntervals are those of our subscriptions, the longest first. They are short whatever
// the sampling interval, since a value waits for our cycle too.
var publishingIntervals = []time.Duration{100 * time.Millisecond, 50 * time.Millisecond, 10 * time.Millisecond}

// subscription is one at the source.
type subscription struct {
	id        uint32
	interval  time.Duration // one of publishingIntervals
	revised   time.Duration
	keepAlive time.Duration
	created   time.Time

	// Under the feed's lock.
	items    int
	room     int      // how many items it takes, as far as is known
	unwanted []uint32 // items to delete
	heard    time.Time
	lost     bool

	// Of the delivering goroutine.
	next   uint32   // the sequence number that is due
	mended []uint32 // the last ones that came by Republish
}

func publishingInterval(item Item) time.Duration {
	for _, interval := range publishingIntervals {
		if interval <= item.Interval {
			return interval
		}
	}
	return publishingIntervals[len(publishingIntervals)-1]
}

// subscriptionFor returns a subscription with room, and makes one if need be. Where the source gives
// no more, one of another interval has to do.
func (f *feed) subscriptionFor(interval time.Duration) (*subscription, error) {
	if sub := f.withRoom(interval); sub != nil {
		return sub, nil
	}
	timeout := f.c.cfg.Timeout
	response, err := exchange[*ua.CreateSubscriptionResponse](f.c.ctx, f.c, &ua.CreateSubscriptionRequest{
		RequestedPublishingInterval: milliseconds(interval), RequestedMaxKeepAliveCount: uint32(max(timeout/3/interval, 1)),
		RequestedLifetimeCount: uint32(max(3*timeout, minLifetime) / interval), MaxNotificationsPerPublish: maxNotifications, PublishingEnabled: true,
	})
	if err != nil {
		if sub := f.withRoom(0); sub != nil {
			return sub, nil
		}
		return nil, err
	}
	sub := &subscription{
		id: response.SubscriptionID, interval: interval, revised: duration(response.RevisedPublishingInterval), created: time.Now(),
		keepAlive: duration(response.RevisedPublishingInterval * float64(response.RevisedMaxKeepAliveCount)), room: math.MaxInt, next: 1,
	}
	f.shortenKeepAlive(sub)
	if !f.lock() {
		return nil, ua.StatusBadNoCommunication
	}
	defer f.unlock()
	sub.heard, f.subs = time.Now(), append(f.subs, sub)
	f.o.post(f.publish)
	return sub, nil
}

// shortenKeepAlive asks for fewer cycles between keep-alives where the source has made the cycle
// longer. Else its silence would be noticed that much later.
func (f *feed) shortenKeepAlive(sub *subscription) {
	timeout := f.c.cfg.Timeout
	if sub.revised <= sub.interval || sub.keepAlive <= max(timeout/2, sub.revised) {
		return
	}
	response, err := exchange[*ua.ModifySubscriptionResponse](f.c.ctx, f.c, &ua.ModifySubscriptionRequest{
		SubscriptionID: sub.id, RequestedPublishingInterval: milliseconds(sub.revised), RequestedMaxKeepAliveCount: uint32(max(timeout/3/sub.revised, 1)),
		RequestedLifetimeCount: uint32(max(3*timeout, minLifetime) / sub.revised), MaxNotificationsPerPublish: maxNotifications,
	})
	if err == nil { // Small servers don't have this service.
		sub.keepAlive = duration(response.RevisedPublishingInterval * float64(response.RevisedMaxKeepAliveCount))
	}
}

// withRoom finds a subscription of that interval, or of any for 0.
func (f *feed) withRoom(interval time.Duration) *subscription {
	if !f.lock() {
		return nil
	}
	defer f.unlock()
	for _, sub := range f.subs {
		if sub.items < sub.room && (interval == 0 || sub.interval == interval) {
			return sub
		}
	}
	return nil
}

// abandon gives up a subscription that can't be believed. Its items hear of that, and are made anew
// at the next tick. The lock is held.
func (f *feed) abandon(sub *subscription, why error) {
	if sub.lost {
		return
	}
	f.o.post(func() { f.c.cfg.Logger.Warn("a subscription at the source is made anew", "error", why) })
	sub.lost, f.abandoned, f.retried = true, append(f.abandoned, sub.id), time.Time{}
	f.subs = slices.DeleteFunc(f.subs, func(other *subscription) bool { return other == sub })
	for _, m := range f.o.items {
		if m.sub == sub {
			f.fail(m, ua.StatusBadNoCommunication)
		}
	}
}
