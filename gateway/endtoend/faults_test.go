package endtoend

import (
	"syscall"
	"testing"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/gateway/testbed"
	"quorate/testkit"
)

// The cases share their members and their source, which take long to start, and run in order.
func TestWhatClientsGetOfASource(t *testing.T) {
	s := openFaultSite(t)
	t.Run("that works", s.works)
	t.Run("that raises events", s.raisesEvents)
	t.Run("that sends 10 MB arrays", s.sendsArrays)
	t.Run("that freezes", s.freezes)
	t.Run("that changes a type", s.changesAType)
	t.Run("that drops a node", s.dropsANode)
	t.Run("that refuses connections", s.refusesConnections)
	t.Run("that refuses the login", s.refusesTheLogin)
	t.Run("that restarts with other indexes", s.restartsWithOtherIndexes)
	t.Run("that is slow", s.isSlow) // It stays so.
}

func (s *faultSite) works(t *testing.T) {
	c, other := s.connect(t), s.connect(t)
	fast := c.monitor(s.tag("Counter0"))
	paced := other.monitor(s.tag("Counter0"), func(r *ua.MonitoredItemCreateRequest) { r.RequestedParameters.SamplingInterval = 100 })
	fast.counts(10)
	paced.counts(10)
	var items int
	if err := s.source.Do(&items, "items"); err != nil || items != 1 {
		t.Errorf("the source has %d items for two clients: %v", items, err)
	}
	if got := c.monitor(s.tag("Nothing")).status; got != ua.StatusBadNodeIDUnknown {
		t.Errorf("an unknown node: %v", got)
	}
	level := c.monitor(s.tag("Level"), func(r *ua.MonitoredItemCreateRequest) {
		r.RequestedParameters.Filter = ua.NewExtensionObject(&ua.DataChangeFilter{
			Trigger: ua.DataChangeTriggerStatusValue, DeadbandType: uint32(ua.DeadbandTypePercent), DeadbandValue: 5, // Of 200.
		})
	})
	all := other.monitor(s.tag("Level"))
	level.gets(ua.StatusOK, 50.0)
	all.gets(ua.StatusOK, 50.0)
	for _, value := range []float64{59, 61} {
		s.do(t, "set", "Level", "Double", value)
		all.gets(ua.StatusOK, value)
	}
	if got, read := level.gets(ua.StatusOK, 61.0), c.read(s.tag("Level")); got.SourceTimestamp.IsZero() || !got.SourceTimestamp.Equal(read.SourceTimestamp) {
		t.Errorf("the source's timestamp is %v, and %v in the subscription", read.SourceTimestamp, got.SourceTimestamp)
	}
}

func (s *faultSite) raisesEvents(t *testing.T) {
	c, server := s.connect(t), ua.NewNumericNodeID(0, id.Server)
	items := []*faultItem{c.monitor(s.tag("Line"), messagesOf(nil)), c.monitor(server, messagesOf(nil)), c.monitor(server, messagesOf(s.tag("AlarmType")))}
	testkit.Eventually(t, "the sources have the items", func() bool { // Those of Server are not waited for long.
		var n int
		return s.source.Do(&n, "items") == nil && n == 5
	})
	s.do(t, "event", "too hot")
	for _, item := range items {
		item.hears("too hot")
	}
}

func (s *faultSite) isSlow(t *testing.T) {
	c := s.connect(t)
	counter := c.monitor(s.tag("Counter0"))
	s.do(t, "slow", 500)
	wantShown(t, c.read(s.tag("Register")), ua.StatusOK, int32(0))
	s.do(t, "slow", 600_000)
	answered := make(chan *ua.ReadResponse, 1)
	go func() {
		r, _ := c.Read(t.Context(), &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: s.tag("Register")}}})
		answered <- r
	}()
	counter.counts(20)
	if wantShown(t, c.read(s.tag("Name")), ua.StatusOK, "line-a"); len(answered) > 0 {
		t.Error("the connection's other requests have waited for the slow one")
	}
	if got := c.monitor(s.tag("Level")); got.status != ua.StatusOK || got.next().Status != ua.StatusOK {
		t.Errorf("a new item: %v", got.status)
	}
}

func (s *faultSite) sendsArrays(t *testing.T) {
	const length = 1_250_000
	was := ua.MaxVariantArrayLength
	ua.MaxVariantArrayLength = length
	t.Cleanup(func() { ua.MaxVariantArrayLength = was })
	roomy, small := s.connect(t, taking(16<<20)), s.connect(t, taking(1<<20))
	whole, tooLarge := roomy.monitor(s.tag("Large")), small.monitor(s.tag("Large"))
	part := small.monitor(s.tag("Large"), func(r *ua.MonitoredItemCreateRequest) { r.ItemToMonitor.IndexRange = "1000000" })
	counters := []*faultItem{roomy.monitor(s.tag("Counter0")), small.monitor(s.tag("Counter0"))}
	whole.next()
	tooLarge.next()
	part.gets(ua.StatusBadIndexRangeNoData, nil)
	for _, n := range []int{length, length - 1} {
		s.do(t, "large", n)
		if dv := whole.next(); dv.Status != ua.StatusOK || int(dv.Value.ArrayLength()) != n || dv.Value.Value().([]float64)[n-1] != float64(n-1) {
			t.Fatalf("the client that takes it got %v", dv.Status)
		}
		tooLarge.gets(ua.StatusBadEncodingLimitsExceeded, nil)
	}
	if got, _ := part.next().Value.Value().([]float64); len(got) != 1 || got[0] != 1e6 {
		t.Errorf("its part is %v", got)
	}
	for _, counter := range counters {
		counter.c.mu.Lock()
		n := len(counter.values)
		counter.c.mu.Unlock()
		counter.counts(n + 3)
	}
}

// whileLost checks what a client gets while the source is lost, and when it is back.
func (s *faultSite) whileLost(t *testing.T, lose, mend func()) {
	c, spare := s.connect(t), ua.NewStringNodeID(s.spare, "Name")
	bad, usable := c.monitor(s.tag("Name")), c.monitor(spare)
	bad.gets(ua.StatusOK, "line-a")
	last := usable.gets(ua.StatusOK, "line-a")
	lose()
	bad.gets(ua.StatusBadNoCommunication, nil)
	if got := usable.gets(ua.StatusUncertainLastUsableValue, "line-a"); !got.SourceTimestamp.Equal(last.SourceTimestamp) {
		t.Errorf("the timestamp is %v, and was %v", got.SourceTimestamp, last.SourceTimestamp)
	}
	wantShown(t, c.read(s.tag("Name")), ua.StatusBadNoCommunication, nil)
	wantShown(t, c.read(spare), ua.StatusUncertainLastUsableValue, "line-a")
	late := c.monitor(s.tag("Register"))
	late.gets(ua.StatusBadNoCommunication, nil)
	mend()
	bad.gets(ua.StatusOK, "line-a")
	usable.gets(ua.StatusOK, "line-a")
	late.gets(ua.StatusOK, int32(0))
}

func (s *faultSite) freezes(t *testing.T) {
	signal := func(signal syscall.Signal) func() { return func() { _ = s.source.Process().Signal(signal) } }
	defer signal(syscall.SIGCONT)()
	s.whileLost(t, signal(syscall.SIGSTOP), signal(syscall.SIGCONT))
}

func (s *faultSite) changesAType(t *testing.T) {
	c := s.connect(t)
	item := c.monitor(s.tag("Name"))
	item.gets(ua.StatusOK, "line-a")
	s.do(t, "retype", "Name", "Int32", 7)
	defer s.do(t, "retype", "Name", "String", "line-a")
	item.gets(ua.StatusOK, int32(7))
	if dataType, err := c.Node(s.tag("Name")).Attribute(t.Context(), ua.AttributeIDDataType); err != nil || dataType.NodeID().IntID() != id.Int32 {
		t.Errorf("the data type is %v: %v", dataType, err)
	}
}

func (s *faultSite) dropsANode(t *testing.T) {
	c := s.connect(t)
	item, counter := c.monitor(s.tag("Link")), c.monitor(s.tag("Counter0"))
	item.next()
	s.do(t, "drop", "Link")
	if dv := item.next(); dv.Status != ua.StatusBadNodeIDUnknown && dv.Status != ua.StatusBadNodeIDInvalid {
		t.Errorf("its item gets %v", dv.Status)
	}
	wantShown(t, c.read(s.tag("Link")), ua.StatusBadNodeIDUnknown, nil)
	counter.counts(3)
}

func (s *faultSite) refusesConnections(t *testing.T) {
	s.whileLost(t, s.source.Stop, func() { s.source = testbed.Run(s.root, s.options) })
}

func (s *faultSite) refusesTheLogin(t *testing.T) {
	s.whileLost(t, func() {
		s.do(t, "password", "changed")
		testkit.Eventually(t, "the source refuses logins", func() bool {
			var n int
			return s.source.Do(&n, "refused") == nil && n > 0
		})
	}, func() { s.do(t, "password", s.options.Password) })
}

func (s *faultSite) restartsWithOtherIndexes(t *testing.T) {
	c := s.connect(t)
	link, events := c.monitor(s.tag("Link")), c.monitor(s.tag("Line"), messagesOf(s.tag("AlarmType")))
	wantLine := func() {
		t.Helper()
		if dv := link.next(); dv.Status != ua.StatusOK || dv.Value.NodeID().String() != s.tag("Line").String() {
			t.Fatalf("got %+v", dv)
		}
	}
	wantLine()
	s.source.Stop()
	link.gets(ua.StatusBadNoCommunication, nil)
	s.options.Before = []string{"urn:new:one", "urn:new:two"}
	s.source = testbed.Run(s.root, s.options)
	wantLine()
	c.monitor(s.tag("Counter0")).counts(3) // The items that were before it are made too, then.
	s.do(t, "event", "back")
	events.hears("back")
}
