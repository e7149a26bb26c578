package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/plant"
	"quorate/gateway/source"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// feedRig is a gateway in front of one source, whose namespace 2 has the index fedIndex.
type feedRig struct {
	*Gateway
	t        testing.TB
	url      string
	uri      string
	device   atomic.Pointer[quoratev1.Device]
	assessed chan struct{}
}

const fedIndex = FirstIndex + 1

func newFeedRig(t testing.TB, url, uri string, settings *quoratev1.Source) *feedRig {
	r := &feedRig{t: t, url: url, uri: uri, assessed: make(chan struct{}, 1)}
	r.Gateway = New(Config{
		Member: "m1", Logger: slog.New(slog.DiscardHandler),
		Session: func(*quoratev1.Source) (session.Options, error) { return session.Options{}, nil },
		Indexes: func(context.Context, string, string, []string) ([]uint16, error) {
			return []uint16{FirstIndex, fedIndex}, nil
		},
		Device:  func(string) *quoratev1.Device { return r.device.Load() },
		Changed: func() <-chan struct{} { return r.assessed },
	})
	t.Cleanup(r.Close)
	r.publish(settings)
	testkit.Eventually(t, "the source is connected", func() bool { return r.links()[0].Status().Connected })
	return r
}

// publish gives the source other settings. Nil removes it.
func (r *feedRig) publish(settings *quoratev1.Source) {
	set := &quoratev1.RedundantSet{Id: "line"}
	if settings != nil {
		settings.Id, settings.Urls = "plc", []string{r.url}
		set.Sources = []*quoratev1.Source{settings}
	}
	var table []*quoratev1.Namespace
	for i, uri := range []string{source.OwnNamespace("plc"), r.uri} {
		table = append(table, &quoratev1.Namespace{Index: uint32(FirstIndex + i), Uri: uri, Uses: []*quoratev1.NamespaceUse{{Set: "line", Source: "plc", Uri: uri}}})
	}
	r.Apply(set, table)
}

func stillPlant(t *testing.T, address string) *plant.Plant {
	p, err := plant.Start(plant.Config{Address: address, Still: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Stop() })
	return p
}

func feedFromPlant(t *testing.T, settings *quoratev1.Source) (r *feedRig, p *plant.Plant, address string) {
	address = fmt.Sprint("127.0.0.1:", testkit.Ports(t)+1)
	p = stillPlant(t, address)
	return newFeedRig(t, p.URL(), plant.Namespace, settings), p, address
}

// heardValues is a sink that keeps what it gets.
type heardValues struct {
	server.Tap
	t   testing.TB
	mu  sync.Mutex
	got []*ua.DataValue
}

func (h *heardValues) Event([]*ua.Variant) {}

func (h *heardValues) Value(s server.Sample) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.got = append(h.got, s.Value)
}

func wantOf(name string, interval time.Duration) server.Want {
	return server.Want{Node: space.StringKey(fedIndex, name), Attribute: ua.AttributeIDValue, Interval: interval}
}

func (r *feedRig) listen(name string, interval time.Duration) *heardValues {
	h := &heardValues{t: r.t}
	h.Tap = r.Feed().Tap(wantOf(name, interval), h)
	return h
}

// next waits for the next value, which has to be that one.
func (h *heardValues) next(status ua.StatusCode, value any) (dv *ua.DataValue) {
	h.t.Helper()
	testkit.Eventually(h.t, fmt.Sprint("a value comes: ", status, value), func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		if len(h.got) > 0 {
			dv, h.got = h.got[0], h.got[1:]
		}
		return dv != nil
	})
	wantDataValue(h.t, dv, status, value)
	return dv
}

func wantDataValue(t testing.TB, dv *ua.DataValue, status ua.StatusCode, value any) {
	t.Helper()
	if dv == nil {
		t.Fatalf("no value, want %v", value)
	}
	var got any
	if dv.Value != nil {
		got = dv.Value.Value()
	}
	if dv.Status != status || got != value {
		t.Fatalf("got %v (%v), want %v (%v)", got, dv.Status, value, status)
	}
}

func (r *feedRig) askedInterval(name string) time.Duration {
	t := r.values.monitored(&ua.ReadValueID{NodeID: ua.NewStringNodeID(fedIndex, name), AttributeID: ua.AttributeIDValue})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil || t.next != nil {
		return -1
	}
	return t.current.asked
}

func TestOneItemAtTheSourceServesAllAtTheFastestInterval(t *testing.T) {
	t.Parallel()
	r, p, _ := feedFromPlant(t, &quoratev1.Source{})
	has := func(items int, interval time.Duration) {
		t.Helper()
		testkit.Eventually(t, fmt.Sprint("the source has items: ", items, " at ", interval), func() bool {
			return p.Stats().MonitoredItems == items && (items == 0 || r.askedInterval("Line.Register") == interval)
		})
	}
	slow := r.listen("Line.Register", time.Hour)
	slow.next(ua.StatusOK, int64(0))
	fast := r.listen("Line.Register", 0)
	fast.next(ua.StatusOK, int64(0))
	has(1, 0)
	for i := range int64(5) {
		_ = p.Set("Line.Register", i+1)
		fast.next(ua.StatusOK, i+1)
		slow.next(ua.StatusOK, i+1) // Its item samples for itself.
	}
	fast.Close()
	has(1, time.Hour)
	slow.Close()
	has(0, 0)
}

func TestNoValueIsLostOrRepeatedWhenTheIntervalChanges(t *testing.T) {
	t.Parallel()
	r, p, _ := feedFromPlant(t, &quoratev1.Source{})
	h := r.listen("Line.Register", 100*time.Millisecond)
	h.next(ua.StatusOK, int64(0))
	for n := int64(1); n < 12; n += 2 {
		// The old item's value waits for a publishing cycle that is ten times as long as the new one's.
		<-time.After(110 * time.Millisecond) // The source's sampling interval has to be over.
		_ = p.Set("Line.Register", n)
		other := r.listen("Line.Register", 0)
		_ = p.Set("Line.Register", n+1)
		h.next(ua.StatusOK, n)
		h.next(ua.StatusOK, n+1)
		other.Close()
		testkit.Eventually(t, "it is slow again", func() bool { return r.askedInterval("Line.Register") == 100*time.Millisecond })
	}
}

func TestAskAnswersAsTheSourceDoes(t *testing.T) {
	t.Parallel()
	r, p, _ := feedFromPlant(t, &quoratev1.Source{})
	wants := []server.Want{wantOf("Tank1.Level", 0), wantOf("Nothing", 0), wantOf("Line.Recipe", 0), wantOf("Tank2.Level", 0), {Node: space.NumericKey(99, 1)}}
	wants[2].Deadband, wants[3].Deadband = ua.DeadbandTypeAbsolute, ua.DeadbandTypePercent
	ask := func(want ...ua.StatusCode) {
		t.Helper()
		offers, release := r.Feed().Ask(t.Context(), wants)
		defer release()
		if !slices.EqualFunc(offers, want, func(o server.Offer, s ua.StatusCode) bool { return o.Status == s }) {
			t.Errorf("got %+v, want %v", offers, want)
		}
	}
	ask(ua.StatusOK, ua.StatusBadNodeIDUnknown, ua.StatusBadFilterNotAllowed, ua.StatusBadMonitoredItemFilterUnsupported, ua.StatusBadNodeIDUnknown)
	testkit.Eventually(t, "nothing stays at the source", func() bool { return p.Stats().MonitoredItems == 0 })
	_ = p.Stop()
	testkit.Eventually(t, "the source is lost", func() bool { return !r.links()[0].Status().Connected })
	ask(ua.StatusOK, ua.StatusOK, ua.StatusOK, ua.StatusOK, ua.StatusBadNodeIDUnknown)
	r.listen("Tank1.Level", 0).next(ua.StatusBadNoCommunication, nil)
}

func TestItemsOutliveRestartsAndPublishes(t *testing.T) {
	t.Parallel()
	r, p, address := feedFromPlant(t, &quoratev1.Source{})
	read := &ua.ReadValueID{NodeID: ua.NewStringNodeID(fedIndex, "Line.Recipe"), AttributeID: ua.AttributeIDValue}
	readAtSource := func() *ua.DataValue {
		return r.qualified(read, r.links()[0].Read(t.Context(), 0, []*ua.ReadValueID{read})[0])
	}
	h := r.listen("Line.Recipe", 0)
	h.next(ua.StatusOK, "pale-ale")
	if wantDataValue(t, r.cached(read, 60_000), ua.StatusOK, "pale-ale"); r.cached(read, 0) != nil || r.cached(read, 50) != nil {
		t.Error("a value is given that may be older than maxAge")
	}
	_ = p.Stop()
	h.next(ua.StatusBadNoCommunication, nil)
	if wantDataValue(t, readAtSource(), ua.StatusBadNoCommunication, nil); r.cached(read, 60_000) != nil {
		t.Error("a lost source has a value")
	}
	p = stillPlant(t, address)
	h.next(ua.StatusOK, "pale-ale")

	r.publish(&quoratev1.Source{WhenLost: "lastUsable"})
	var last *ua.DataValue
	testkit.Eventually(t, "the item is made under the new settings", func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		if n := len(h.got); n > 0 && h.got[n-1].Status == ua.StatusOK {
			last, h.got = h.got[n-1], nil
		}
		return last != nil
	})
	_ = p.Stop()
	if dv := h.next(ua.StatusUncertainLastUsableValue, "pale-ale"); !dv.SourceTimestamp.Equal(last.SourceTimestamp) {
		t.Errorf("the timestamp is %v, and was %v", dv.SourceTimestamp, last.SourceTimestamp)
	}
	wantDataValue(t, readAtSource(), ua.StatusUncertainLastUsableValue, "pale-ale")
	r.publish(nil)
	h.next(ua.StatusBadNodeIDUnknown, nil)
}

func TestDevicesLowerTheirTags(t *testing.T) {
	t.Parallel()
	r, _, _ := feedFromPlant(t, &quoratev1.Source{Devices: []*quoratev1.SourceDevice{
		{Device: "tank", Nodes: "nsu=" + plant.Namespace + ";s=Tank1.*"}, {Device: "tank", Nodes: "nsu=" + plant.Namespace + ";s=Line.Running"},
	}})
	level, running, other := r.listen("Tank1.Level", time.Hour), r.listen("Line.Running", time.Hour), r.listen("Tank2.Level", 0)
	level.next(ua.StatusBadWaitingForInitialData, nil)
	running.next(ua.StatusBadWaitingForInitialData, nil)
	other.next(ua.StatusOK, 30.0)
	read := &ua.ReadValueID{NodeID: ua.NewStringNodeID(fedIndex, "Tank1.SetPoint"), AttributeID: ua.AttributeIDValue}
	for _, c := range []struct {
		level           quoratev1.TrustLevel
		status          ua.StatusCode
		value, setPoint any
	}{
		{quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE, ua.StatusOK, 15.0, 66.0},
		{quoratev1.TrustLevel_TRUST_LEVEL_PARTIAL, ua.StatusUncertain, 15.0, 66.0},
		{quoratev1.TrustLevel_TRUST_LEVEL_POOR, ua.StatusUncertainNoCommunicationLastUsableValue, 15.0, 66.0},
		{quoratev1.TrustLevel_TRUST_LEVEL_NONE, ua.StatusBadNoCommunication, nil, nil},
	} {
		r.device.Store(&quoratev1.Device{Level: c.level})
		nudge(r.assessed)
		level.next(c.status, c.value)
		wantDataValue(t, r.qualified(read, r.links()[0].Read(t.Context(), 0, []*ua.ReadValueID{read})[0]), c.status, c.setPoint)
	}
}
