package source

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"
)

// Item is what is to be monitored. Read and Filter are kept, and must not be modified afterwards.
//
// The callbacks of all items of a source are called on one goroutine, in order, with no lock held,
// and own what they get. They may be called before Monitor returns. They may call Monitor and
// Unmonitor, but all values of the source wait for them.
type Item struct {
	Read     *ua.ReadValueID
	Interval time.Duration // of sampling; 0 is as fast as the source can
	Filter   *ua.EventFilter
	// Value gets each change. Whenever the source does not deliver the item, it gets one value that
	// says why: BadNoCommunication, or the source's refusal.
	Value func(*ua.DataValue)
	// Event gets the fields that Filter selects.
	Event func([]*ua.Variant)
}

// Monitored is an item that is kept up until Unmonitor, whatever becomes of the source.
type Monitored struct {
	item   Item
	of     *monitor
	handle uint32
	gone   atomic.Bool
	told   ua.StatusCode // the last that Value got; of the delivering goroutine

	// Under of.mu.
	status   ua.StatusCode
	id       uint32 // at the source, if made
	made     bool
	state    itemState
	sub      *subscription // also while it is being made there
	interval time.Duration
	filtered *ua.EventFilterResult
	waiter   *waiter
}

type itemState uint8

const (
	settled itemState = iota
	wanted            // in feed.wanted
	failed            // in feed.failed
)

// waiter is a call of Monitor that waits for the first outcome of its items.
type waiter struct {
	left int
	done chan struct{}
}

// monitor has the items of a source, across its connections.
type monitor struct {
	mu    sync.Mutex
	items map[uint32]*Monitored // by client handle
	last  uint32
	feed  *feed    // nil while the source is lost
	jobs  []func() // for the delivering goroutine
	ended bool
	wake  chan struct{}
}

// Status is Good while the source delivers the item, and else says why not. It is
// BadWaitingForInitialData until the source has been asked.
func (m *Monitored) Status() ua.StatusCode {
	m.of.mu.Lock()
	defer m.of.mu.Unlock()
	return m.status
}

// Interval is the sampling interval as the source revised it, and until then as it was asked for.
func (m *Monitored) Interval() time.Duration {
	m.of.mu.Lock()
	defer m.of.mu.Unlock()
	return m.interval
}

// FilterResult is what the source said of the event filter, or nil.
func (m *Monitored) FilterResult() *ua.EventFilterResult {
	m.of.mu.Lock()
	defer m.of.mu.Unlock()
	return m.filtered
}

// Monitor begins to monitor items, and returns one Monitored for each. It waits until the source has
// answered for all, is lost, or ctx ends. Items that the source refuses are tried again now and
// then, so each needs Unmonitor whatever its Status.
func (s *Source) Monitor(ctx context.Context, items []Item) []*Monitored {
	if len(items) == 0 {
		return nil
	}
	o, all := &s.monitor, make([]*Monitored, len(items))
	w := &waiter{left: len(items), done: make(chan struct{})}
	o.mu.Lock()
	for i, item := range items {
		for o.last++; o.items[o.last] != nil; { // The handles have wrapped around.
			o.last++
		}
		item.Interval = max(item.Interval, 0)
		m := &Monitored{item: item, of: o, handle: o.last, status: ua.StatusBadWaitingForInitialData, interval: item.Interval, waiter: w}
		all[i], o.items[m.handle] = m, m
		if o.feed != nil {
			o.feed.want(m)
		} else {
			o.refuse(m, ua.StatusBadNoCommunication)
		}
	}
	o.mu.Unlock()
	select {
	case <-w.done:
	case <-ctx.Done():
	}
	return all
}

// Unmonitor ends items, and waits for nothing: a callback that has begun may still be running.
func (s *Source) Unmonitor(items ...*Monitored) {
	o := &s.monitor
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range items {
		if m == nil || m.of != o || m.gone.Swap(true) {
			continue
		}
		delete(o.items, m.handle)
		if m.made { // One that is being made is released when the source has answered.
			m.release()
			signal(o.feed.wake)
		}
	}
}

func (o *monitor) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.items)
}

// settle records the outcome of an attempt to make the item. mu is held.
func (m *Monitored) settle(status ua.StatusCode) {
	m.status = status
	if w := m.waiter; w != nil {
		m.waiter = nil
		if w.left--; w.left == 0 {
			close(w.done)
		}
	}
}

// release takes the item out of its subscription, where it is deleted soon. mu is held.
func (m *Monitored) release() {
	if sub := m.sub; sub != nil {
		if m.made {
			sub.unwanted = append(sub.unwanted, m.id)
		}
		sub.items--
	}
	m.sub, m.made = nil, false
}

// refuse says why an item is not delivered, unless that is known. mu is held.
func (o *monitor) refuse(m *Monitored, status ua.StatusCode) {
	m.settle(status)
	if m.item.Value == nil {
		return
	}
	o.post(func() {
		if m.told != status {
			m.tell(&ua.DataValue{EncodingMask: ua.DataValueStatusCode | ua.DataValueServerTimestamp, Status: status, ServerTimestamp: time.Now()})
		}
	})
}

// tell is called on the delivering goroutine.
func (m *Monitored) tell(v *ua.DataValue) {
	if m.told = v.Status; m.item.Value != nil && !m.gone.Load() {
		m.item.Value(v)
	}
}

// attach has all items made at a new connection.
func (o *monitor) attach(f *feed) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.feed = f
	for _, m := range o.items {
		f.want(m)
	}
}

// detach tells each item of the loss, after the values that have arrived until now.
func (o *monitor) detach() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.feed = nil
	for _, m := range o.items {
		m.state, m.sub, m.made = settled, nil, false
		o.refuse(m, ua.StatusBadNoCommunication)
	}
}

// post queues a job for the delivering goroutine. mu is held.
func (o *monitor) post(job func()) {
	if !o.ended {
		o.jobs = append(o.jobs, job)
		signal(o.wake)
	}
}

// end has the delivering goroutine return when it has done its jobs.
func (o *monitor) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = true
	signal(o.wake)
}

// deliver is the delivering goroutine. Values don't pile up before it: it is the one that asks for
// more.
func (o *monitor) deliver() {
	for ended := false; !ended; {
		<-o.wake
		o.mu.Lock()
		jobs := o.jobs
		o.jobs, ended = nil, o.ended
		o.mu.Unlock()
		for i, job := range jobs {
			jobs[i] = nil
			job()
		}
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
