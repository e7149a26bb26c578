package source

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/testkit"
)

var noCommunication = ua.StatusBadNoCommunication

// watcher keeps the outcomes that an item got.
type watcher struct {
	*Monitored
	mu  sync.Mutex
	got []any
}

func watch(t testing.TB, s *Source, name string, interval time.Duration) *watcher {
	w := &watcher{}
	w.Monitored = s.Monitor(t.Context(), []Item{{Read: tag(line, name), Interval: interval, Value: func(v *ua.DataValue) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.got = append(w.got, outcome(v))
	}}})[0]
	return w
}

// expect waits for the next outcomes.
func (w *watcher) expect(t testing.TB, want ...any) {
	t.Helper()
	var got []any
	testkit.Eventually(t, fmt.Sprint("the item gets ", want), func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.got) >= len(want) {
			got, w.got = w.got[:len(want)], w.got[len(want):]
		}
		return got != nil
	})
	if !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// await waits for an outcome, and forgets it and those before it.
func (w *watcher) await(t testing.TB, want any) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprint("the item gets ", want), func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		i := slices.Index(w.got, want)
		w.got = w.got[i+1:]
		return i >= 0
	})
}

func (w *watcher) subscription() uint32 {
	w.of.mu.Lock()
	defer w.of.mu.Unlock()
	return w.sub.id
}

func subscriptions(s *Source) int {
	s.monitor.mu.Lock()
	defer s.monitor.mu.Unlock()
	return len(s.monitor.feed.subs)
}

func TestItemsOutliveTheirSource(t *testing.T) {
	t.Parallel()
	address := freeAddress(t)
	s := open(t, patient, "opc.tcp://"+address)
	w := watch(t, s, "Level", 0)
	for _, uris := range [][]string{{lineURI, otherURI}, {otherURI, lineURI}} {
		if w.expect(t, noCommunication); w.Status() != noCommunication {
			t.Error(w.Status())
		}
		p := startPLC(t, address, server.Limits{}, uris...)
		w.expect(t, lineURI)
		p.set(p.key(lineURI, "Level"), "changed")
		w.expect(t, "changed")
		testkit.Eventually(t, "the item is Good", func() bool { return w.Status() == ua.StatusOK })
		p.stop()
	}
	w.expect(t, noCommunication)
	if s.Unmonitor(w.Monitored, w.Monitored, nil); s.Status().Items != 0 {
		t.Error(s.Status())
	}
}

func TestAFrozenSourceLeavesNoGoodValue(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	w := watch(t, connected(t, brief, p.url()), "Level", time.Second)
	w.expect(t, lineURI)
	p.frozen.Store(true)
	w.expect(t, noCommunication)
}

func TestANodeThatIsGoneIsTriedAgain(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	k := p.key(lineURI, "New")
	w := watch(t, connected(t, patient, p.url()), "New", 0)
	for i := range int32(2) {
		if w.await(t, ua.StatusBadNodeIDUnknown); i == 0 && w.Status() != ua.StatusBadNodeIDUnknown {
			t.Error(w.Status())
		}
		p.set(k, i)
		testkit.Eventually(t, "the item is made", func() bool { return w.Status() == ua.StatusOK })
		w.await(t, i)
		p.edit(func(e *space.Edit) { e.Remove(k) })
		p.values.Delete(k)
		p.space.Changed(k)
	}
}

// steal takes messages away from the source's own Publish requests, until one has a change.
func steal(t *testing.T, s *Source, change func(), acknowledge bool) {
	t.Helper()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			case <-time.After(5 * time.Millisecond):
				change()
			}
		}
	}()
	defer func() { close(stop); <-stopped }()
	// The source's requests wait meanwhile, so that it can't ask for the message before it is gone.
	resume := make(chan struct{})
	defer close(resume)
	s.monitor.mu.Lock()
	s.monitor.post(func() { <-resume })
	s.monitor.mu.Unlock()
	request := &ua.PublishRequest{}
	for stolen := false; ; {
		r, err := Call[*ua.PublishResponse](t.Context(), s, request)
		if err != nil {
			t.Fatal(err)
		}
		if stolen {
			return
		}
		if stolen = len(r.NotificationMessage.NotificationData) > 0; stolen && acknowledge {
			request.SubscriptionAcknowledgements = []*ua.SubscriptionAcknowledgement{{SubscriptionID: r.SubscriptionID, SequenceNumber: r.NotificationMessage.SequenceNumber}}
		}
	}
}

func TestAGapIsMendedOrTold(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	k, count := p.key(lineURI, "Count"), int32(0)
	p.set(k, count)
	s := connected(t, patient, p.url())
	w := watch(t, s, "Count", 0)
	w.expect(t, count)
	next := func() { count++; p.set(k, count) }
	var stolen []any
	steal(t, s, next, false)
	next()
	testkit.Eventually(t, "the last value arrives", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		stolen = slices.Clone(w.got)
		return slices.Contains(w.got, any(count))
	})
	for i, v := range stolen {
		if v != int32(i+1) {
			t.Fatalf("not each change once: %v", stolen)
		}
	}
	steal(t, s, next, true)
	next()
	testkit.Eventually(t, "a gap that can't be mended is told, and the item goes on", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return slices.Contains(w.got, any(noCommunication)) && w.got[len(w.got)-1] == count
	})
}

func TestASubscriptionThatIsGoneOrSilentIsMadeAnew(t *testing.T) {
	t.Parallel()
	for name, others := range map[string]bool{"the source says that it has none": false, "another one still speaks": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := connected(t, brief, startPLC(t, freeAddress(t), server.Limits{}, lineURI).url())
			if others {
				watch(t, s, "Level", 0).expect(t, lineURI)
			}
			w := watch(t, s, "Level", time.Second)
			w.expect(t, lineURI)
			if _, err := Call[*ua.DeleteSubscriptionsResponse](t.Context(), s, &ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{w.subscription()}}); err != nil {
				t.Fatal(err)
			}
			w.expect(t, noCommunication, lineURI)
		})
	}
}

// many makes variables, and items for them that count their Good values.
func many(p *plc, n int, good *atomic.Int64) (keys []space.Key, items []Item) {
	count := func(v *ua.DataValue) {
		if v.Status == ua.StatusOK {
			good.Add(1)
		}
	}
	p.edit(func(e *space.Edit) {
		for i := range n {
			name := fmt.Sprint("Tag", i)
			k := p.key(lineURI, name)
			p.values.Store(k, &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(int32(0))})
			e.Put(p.variable(k))
			keys, items = append(keys, k), append(items, Item{Read: tag(line, name), Interval: time.Second, Value: count})
		}
	})
	return keys, items
}

func TestItemsKeepToTheLimitsOfASmallSource(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{MaxOperations: 8, MaxItemsPerSubscription: 10, MaxSubscriptionsPerSession: 3, MaxPublishRequests: 2}, lineURI)
	var good atomic.Int64
	_, items := many(p, 32, &good)
	s := connected(t, patient, p.url())
	all := s.Monitor(t.Context(), items[:25])
	items[25].Interval = 0 // There is no subscription left for that interval.
	all = slices.Concat(all, s.Monitor(t.Context(), items[25:26]), s.Monitor(t.Context(), items[26:]))
	refused := slices.DeleteFunc(slices.Clone(all), func(m *Monitored) bool { return m.Status() == ua.StatusOK })
	if len(refused) != 2 || refused[0].Status() != ua.StatusBadTooManySubscriptions {
		t.Fatalf("%d items are refused", len(refused))
	}
	testkit.Eventually(t, "30 have values", func() bool { return good.Load() == 30 })
	s.Unmonitor(all[:2]...)
	testkit.Eventually(t, "the others get the room that was freed", func() bool { return good.Load() == 32 })
	s.Unmonitor(all...)
	testkit.Eventually(t, "no subscription is left", func() bool { return subscriptions(s) == 0 })
}

func TestSequenceNumbersThatMakeNoSenseEndTheSubscription(t *testing.T) {
	f := &feed{c: offline(), o: &monitor{}}
	data := []*ua.ExtensionObject{ua.NewExtensionObject(&ua.DataChangeNotification{})}
	for _, c := range []struct {
		due, number, next uint32
		data              []*ua.ExtensionObject
		fails             bool
	}{
		{due: 9, number: 9, next: 10, data: data},
		{due: math.MaxUint32, number: math.MaxUint32, next: 1, data: data},
		{due: 9, number: 9, next: 9},
		{due: 9, number: 7, next: 9, data: data}, // It came by Republish.
		{due: 9, number: 8, next: 9, data: data, fails: true},
		{due: 9, number: 10 + maxGap, next: 9, fails: true},
		{due: 9, number: 9, next: 10, data: []*ua.ExtensionObject{ua.NewExtensionObject(&ua.StatusChangeNotification{})}, fails: true},
	} {
		sub := &subscription{next: c.due, mended: []uint32{7}}
		if err := f.inOrder(sub, &ua.NotificationMessage{SequenceNumber: c.number, NotificationData: c.data}); (err != nil) != c.fails || sub.next != c.next {
			t.Errorf("%+v: next is %d, %v", c, sub.next, err)
		}
	}
}
