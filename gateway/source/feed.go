package source

import (
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"
)

const (
	// tick is how often a feed looks for what is overdue.
	tick = 200 * time.Millisecond
	// Items that the source refuses are tried again after retryPause, and retryPerItem for each of
	// them, so that a great many don't keep it busy.
	retryPause   = 2 * time.Second
	retryPerItem = 500 * time.Microsecond
	// maxItemsPerCall keeps a source with one thread answering while items are made.
	maxItemsPerCall = 1_000
	// A queue at the source holds the changes of Config.Timeout, within these bounds.
	minQueue = 4
	maxQueue = 1_000
	// eventQueue is asked for as the queue of an event item.
	eventQueue = 10_000
)

// feed is the items of a source at one connection. Its goroutine, keep, is the only one that makes
// and deletes things at the source; what the source publishes is handled by the delivering one.
type feed struct {
	c     *connection
	o     *monitor
	wake  chan struct{}
	batch int // items in one request; of keep

	// Under o.mu.
	wanted     []*Monitored // to be made now
	failed     []*Monitored // to be made again later
	retried    time.Time
	subs       []*subscription
	abandoned  []uint32 // subscriptions to delete
	publishing publishing
}

func newFeed(c *connection, o *monitor) *feed {
	return &feed{
		c: c, o: o, wake: make(chan struct{}, 1), batch: min(c.limits.MonitoredItems, maxItemsPerCall),
		retried: time.Now(), publishing: publishing{most: maxPublishes},
	}
}

// lock takes o.mu, unless the items have left this feed.
func (f *feed) lock() bool {
	f.o.mu.Lock()
	if f.o.feed != f {
		f.o.mu.Unlock()
		return false
	}
	return true
}

func (f *feed) unlock() { f.o.mu.Unlock() }

// want has an item made. The lock is held.
func (f *feed) want(m *Monitored) {
	if m.state != wanted {
		m.state, f.wanted = wanted, append(f.wanted, m)
		signal(f.wake)
	}
}

// retryLater has an item made again after a pause. The lock is held.
func (f *feed) retryLater(m *Monitored) {
	if m.state == settled {
		m.state, f.failed = failed, append(f.failed, m)
	}
}

// fail is for an item that the source does not have. The lock is held.
func (f *feed) fail(m *Monitored, status ua.StatusCode) {
	m.release()
	f.o.refuse(m, status)
	f.retryLater(m)
}

func (f *feed) keep() {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-f.c.ctx.Done():
			return
		case <-ticker.C:
			f.retry()
		case <-f.wake:
		}
		f.sweep()
		f.makeBatch()
	}
}

// watch is a goroutine beside keep, so that silence is noticed while that waits for an answer.
func (f *feed) watch() {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-f.c.ctx.Done():
			return
		case <-ticker.C:
			f.queueCheck()
		}
	}
}

func (f *feed) queueCheck() {
	if !f.lock() {
		return
	}
	defer f.unlock()
	if len(f.subs) > 0 && !f.publishing.checking {
		f.publishing.checking = true
		f.o.post(f.check)
	}
}

// retry has the failed items made again when that is due. It is keep's, so none is being made.
func (f *feed) retry() {
	if !f.lock() {
		return
	}
	defer f.unlock()
	if time.Since(f.retried) < retryPause+time.Duration(len(f.failed))*retryPerItem {
		return
	}
	for _, m := range f.failed {
		m.release()
		f.want(m)
	}
	f.failed, f.retried = nil, time.Now()
}

// sweep deletes at the source what is not wanted there. An item that the source does not delete
// does no harm, as what is published for it is dropped.
func (f *feed) sweep() {
	if !f.lock() {
		return
	}
	var requests []ua.Request
	f.subs = slices.DeleteFunc(f.subs, func(sub *subscription) bool {
		if sub.items == 0 && len(f.wanted) == 0 {
			sub.lost, f.abandoned = true, append(f.abandoned, sub.id)
			return true
		}
		for ids := range slices.Chunk(sub.unwanted, f.batch) {
			requests = append(requests, &ua.DeleteMonitoredItemsRequest{SubscriptionID: sub.id, MonitoredItemIDs: ids})
		}
		sub.unwanted = nil
		return false
	})
	if len(f.abandoned) > 0 {
		requests, f.abandoned = append(requests, &ua.DeleteSubscriptionsRequest{SubscriptionIDs: f.abandoned}), nil
	}
	f.unlock()
	for _, request := range requests {
		_, _ = exchange[ua.Response](f.c.ctx, f.c, request)
	}
}

// nextBatch takes wanted items of one publishing interval.
func (f *feed) nextBatch() (batch []*Monitored, interval time.Duration) {
	if !f.lock() {
		return nil, 0
	}
	defer f.unlock()
	n, others := 0, []*Monitored(nil)
	for ; n < len(f.wanted) && len(batch) < f.batch; n++ {
		switch m := f.wanted[n]; {
		case m.gone.Load():
			m.settle(m.status)
		case len(batch) == 0 || publishingInterval(m.item) == interval:
			m.state, batch, interval = settled, append(batch, m), publishingInterval(m.item)
		default:
			others = append(others, m)
		}
	}
	f.wanted = f.wanted[n-len(others):]
	if copy(f.wanted, others); len(f.wanted) == 0 {
		f.wanted = nil
	}
	if n > 0 { // There may be more, or something to sweep.
		signal(f.wake)
	}
	return batch, interval
}

// makeBatch makes some of the wanted items.
func (f *feed) makeBatch() {
	batch, interval := f.nextBatch()
	if len(batch) == 0 {
		return
	}
	sub, err := f.subscriptionFor(interval)
	if !f.lock() {
		return
	}
	for _, m := range batch {
		if err != nil {
			f.fail(m, StatusOf(err))
		} else {
			m.sub = sub // Its first value may overtake the response.
			sub.items++
		}
	}
	f.unlock()
	if err != nil {
		return
	}
	request := &ua.CreateMonitoredItemsRequest{SubscriptionID: sub.id, TimestampsToReturn: ua.TimestampsToReturnBoth}
	for _, m := range batch {
		request.ItemsToCreate = append(request.ItemsToCreate, f.requestFor(m, sub))
	}
	response, err := call[*ua.CreateMonitoredItemsResponse](f.c.ctx, f.c, request)
	if err == nil && len(response.Results) != len(batch) {
		err = ua.StatusBadUnknownResponse
	}
	if !f.lock() {
		return
	}
	defer f.unlock()
	if err != nil {
		f.batchFailed(sub, batch, StatusOf(err))
	} else {
		f.batchMade(sub, batch, response.Results)
	}
}

func (f *feed) requestFor(m *Monitored, sub *subscription) *ua.MonitoredItemCreateRequest {
	queue := (f.c.cfg.Timeout + sub.revised) / max(m.item.Interval, time.Millisecond)
	p := &ua.MonitoringParameters{
		ClientHandle: m.handle, SamplingInterval: milliseconds(m.item.Interval), DiscardOldest: true,
		QueueSize: uint32(min(max(queue+1, minQueue), maxQueue)),
	}
	if m.item.Filter != nil {
		p.Filter, p.QueueSize = ua.NewExtensionObject(m.item.Filter), eventQueue
	}
	return &ua.MonitoredItemCreateRequest{ItemToMonitor: m.item.Read, MonitoringMode: ua.MonitoringModeReporting, RequestedParameters: p}
}

// batchFailed handles a request that failed as a whole. The lock is held.
func (f *feed) batchFailed(sub *subscription, batch []*Monitored, status ua.StatusCode) {
	smaller := tooMuch(status) && len(batch) > 1
	if smaller {
		f.batch = len(batch) / 2
	}
	// After a time-out nobody knows which items the subscription has.
	if status == ua.StatusBadSubscriptionIDInvalid || status == ua.StatusBadTimeout {
		f.abandon(sub, status)
	}
	for _, m := range batch {
		switch {
		case sub.lost:
			f.fail(m, ua.StatusBadNoCommunication)
		case smaller && m.state == settled:
			m.release()
			f.want(m)
		default:
			f.fail(m, status)
		}
	}
}

// batchMade takes the results of a request. The lock is held.
func (f *feed) batchMade(sub *subscription, batch []*Monitored, results []*ua.MonitoredItemCreateResult) {
	hasItems := sub.items > len(batch) || slices.ContainsFunc(results, func(r *ua.MonitoredItemCreateResult) bool { return !isBad(r.StatusCode) })
	full := false
	for i, m := range batch {
		r := results[i]
		if m.filtered = nil; r.FilterResult != nil {
			m.filtered, _ = r.FilterResult.Value.(*ua.EventFilterResult)
		}
		switch {
		case sub.lost:
			f.fail(m, ua.StatusBadNoCommunication)
		case r.StatusCode == ua.StatusBadTooManyMonitoredItems && hasItems && m.state == settled: // Another subscription may have room.
			m.release()
			full = true
			f.want(m)
		case isBad(r.StatusCode):
			f.fail(m, r.StatusCode)
		default:
			m.id, m.made, m.interval = r.MonitoredItemID, true, duration(r.RevisedSamplingInterval)
			if m.state != failed { // Else its first value has said that the node is gone.
				m.status = ua.StatusOK
			}
			if m.settle(m.status); m.gone.Load() {
				m.release()
			}
		}
	}
	if full {
		sub.room = sub.items
	}
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// duration takes a source's milliseconds, whatever they are.
func duration(milliseconds float64) time.Duration {
	if milliseconds > 0 {
		return time.Duration(min(milliseconds, 1<<32) * float64(time.Millisecond))
	}
	return 0
}
