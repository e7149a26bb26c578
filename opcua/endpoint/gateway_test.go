package endpoint

import (
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/gateway"
	"quorate/gateway/history"
	"quorate/gateway/testbed"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

var objectsFolder = ua.NewNumericNodeID(0, id.ObjectsFolder)

func TestGatewayShowsANodeOPCUAServer(t *testing.T) {
	source := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1, Before: []string{"urn:a", "urn:b"}, Counters: 5})
	f := newFront(t)
	ns := f.add("kepware", source.URL, testbed.Namespace, time.Minute)
	tag := func(name string) *ua.NodeID { return ua.NewStringNodeID(ns, name) }
	name := func(name string) *ua.QualifiedName { return &ua.QualifiedName{NamespaceIndex: ns, Name: name} }
	do := func(command ...any) {
		if err := source.Do(nil, command...); err != nil {
			t.Fatal(err)
		}
	}

	packages, _, _ := testbed.Packages()
	var said strings.Builder
	client := exec.CommandContext(t.Context(), testbed.Node(packages), "testdata/gateway.mjs", packages, f.url, t.TempDir())
	client.Stderr = &said
	const found = `{"recipe":"stout 68","link":true,"objects":["Server","Line"],"level":50}`
	if out, err := client.Output(); err != nil || strings.TrimSpace(string(out)) != found {
		t.Errorf("node-opcua's client: %v, found %s, want %s\n%s", err, out, found, said.String())
	}

	if got, status := f.names(tag("Line"), ua.BrowseDirectionInverse); !slices.Equal(got, []string{"Objects"}) || status != ua.StatusOK {
		t.Errorf("above Line, which notifies the source's Server, are %v: %v", got, status)
	}
	if got, _ := f.names(ua.NewNumericNodeID(0, id.BaseEventType), ua.BrowseDirectionForward); !slices.Contains(got, "AlarmType") || !slices.Contains(got, "AuditEventType") {
		t.Errorf("below BaseEventType are %v", got)
	}
	for want, got := range map[any]any{
		space.KeyOf(tag("Counter3")):      f.follow(objectsFolder, name("Counters"), name("Counter3")),
		space.KeyOf(tag("AlarmType")):     f.follow(ua.NewNumericNodeID(0, id.BaseEventType), name("AlarmType")),
		standard(id.FolderType):           f.follow(tag("Counters"), &ua.QualifiedName{Name: "FolderType"}),
		quorateKey:                        f.follow(tag("Line"), nil, &ua.QualifiedName{NamespaceIndex: stateIndex, Name: "Quorate"}),
		ua.StatusBadNoMatch:               f.follow(objectsFolder, name("Line"), name("None")),
		ua.StatusBadNodeIDUnknown:         f.follow(ua.NewStringNodeID(99, "Line"), name("Level")),
		ua.StatusBadBrowseNameInvalid:     f.follow(tag("Line"), name(""), name("Level")),
		byte(0):                           f.read(tag("Register"), ua.AttributeIDUserAccessLevel).Value.Value().(byte) & byte(ua.AccessLevelTypeCurrentWrite),
		ua.StatusBadAttributeIDInvalid:    f.read(tag("Line"), ua.AttributeIDValue).Status,
		space.KeyOf(tag("Line")).String(): f.read(tag("Line"), ua.AttributeIDNodeID).Value.NodeID().String(),
	} {
		if got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}

	const length = 10 << 20 / 8
	do("large", length)
	if got := f.read(tag("Large"), ua.AttributeIDValue); got.Status != ua.StatusOK || got.Value.Value().([]float64)[length-1] != length-1 {
		t.Errorf("an array of 10 MiB: %v", got.Status)
	}
	do("drop", "Link")
	do("retype", "Name", "Int32", 7)
	if link, name := f.read(tag("Link"), ua.AttributeIDValue), f.read(tag("Name"), ua.AttributeIDValue); link.Status != ua.StatusBadNodeIDUnknown || name.Value.Value() != int32(7) {
		t.Errorf("a node that is gone is %v, one of another type %v", link.Status, name.Value.Value())
	}

	for _, level := range []int{51, 52, 53, 54} {
		do("set", "Level", "Double", level)
	}
	if got, status := f.history(tag("Level"), 2); !slices.Equal(got[max(len(got)-4, 0):], []any{51.0, 52.0, 53.0, 54.0}) {
		t.Errorf("the history in pages is %v: %v", got, status)
	}
}

// historyPage reads a page of the last and the next hour.
func (f *front) historyPage(node *ua.NodeID, most uint32, point []byte) *ua.HistoryReadResult {
	f.t.Helper()
	return askFront[*ua.HistoryReadResponse](f, &ua.HistoryReadRequest{
		HistoryReadDetails: ua.NewExtensionObject(&ua.ReadRawModifiedDetails{StartTime: f.start.Add(-time.Hour), EndTime: f.start.Add(time.Hour), NumValuesPerNode: most}),
		NodesToRead:        []*ua.HistoryReadValueID{{NodeID: node, DataEncoding: &ua.QualifiedName{}, ContinuationPoint: point}},
	}).Results[0]
}

// history returns the values of all pages, or their statuses where those are not Good.
func (f *front) history(node *ua.NodeID, most uint32) (values []any, _ ua.StatusCode) {
	f.t.Helper()
	for page := f.historyPage(node, most, nil); ; page = f.historyPage(node, most, page.ContinuationPoint) {
		if data, ok := page.HistoryData.Value.(*ua.HistoryData); ok {
			if len(data.DataValues) > int(most) {
				f.t.Errorf("a page of %d values", len(data.DataValues))
			}
			for _, dv := range data.DataValues {
				if dv.Status != ua.StatusOK {
					values = append(values, dv.Status)
				} else {
					values = append(values, dv.Value.Value())
				}
			}
		}
		if len(page.ContinuationPoint) == 0 {
			return values, page.StatusCode
		}
	}
}

func TestGatewayPagesWhatASourceHasOnePointFor(t *testing.T) {
	source, f := newShelves(t, 20, 3), newFront(t)
	ns := f.add("shelves", source.url, shelvesURI, time.Minute)
	nodes := []*ua.NodeID{ua.NewNumericNodeID(0, id.Server)}
	var all []string
	for i := range 20 {
		if all = append(all, strconv.Itoa(i)); i < 5 {
			nodes = append(nodes, ua.NewStringNodeID(ns, "S"+all[i]))
		}
	}
	pages := f.firstPages(7, ua.BrowseDirectionForward, nodes...)
	if r := pages[1].References[0]; r.DisplayName.Text != "" || r.NodeClass != 0 {
		t.Errorf("fields that were not asked for: %+v", r)
	}
	source.edit(func(b *builder) { b.object(stateKey("S0"), space.Organizes, stateKey("late"), "late", id.FolderType) })
	for i, page := range pages {
		got, status := f.rest(page)
		if slices.Sort(got); status != ua.StatusOK || i == 0 && !slices.Contains(got, "ServiceLevel") || i > 0 && !slices.Equal(got, slices.Sorted(slices.Values(all))) {
			t.Errorf("below %v: %v, %v", nodes[i], got, status)
		}
	}
	if _, status := f.rest(pages[1]); status != ua.StatusBadContinuationPointInvalid {
		t.Errorf("a point that was used: %v", status)
	}

	source.stop()
	testkit.Eventually(t, "what was kept of a lost source is not shown", func() bool {
		_, status := f.names(nodes[1], ua.BrowseDirectionForward)
		return status == ua.StatusBadNoCommunication
	})
	if got, status := f.names(objectsFolder, ua.BrowseDirectionForward); !slices.Contains(got, "Server") || status != ua.StatusUncertainNotAllNodesAvailable {
		t.Errorf("Objects has %v: %v", got, status)
	}
	if got := f.follow(objectsFolder, &ua.QualifiedName{NamespaceIndex: ns, Name: "S0"}); got != ua.StatusBadNoCommunication {
		t.Errorf("a path into it: %v", got)
	}
}

func TestGatewayDoesNotWaitForASlowSourceOrAnEndlessFolder(t *testing.T) {
	source, f := newShelves(t, 0, 1000), newFront(t)
	ns := f.add("shelves", source.url, shelvesURI, time.Minute)
	source.busy.Lock()
	got, status := f.rest(f.firstPages(0, ua.BrowseDirectionForward, objectsFolder)[0])
	source.busy.Unlock()
	if !slices.Contains(got, "Server") || slices.Contains(got, "S0") || status != ua.StatusUncertainNotAllNodesAvailable {
		t.Errorf("while the source is busy Objects has %v: %v", got, status)
	}
	testkit.Eventually(t, "the source's nodes are there", func() bool {
		got, status := f.names(objectsFolder, ua.BrowseDirectionForward)
		return slices.Contains(got, "S0") && status == ua.StatusOK
	})
	if _, status := f.gateway.Children(t.Context(), ua.NewStringNodeID(ns, "endless")); status != ua.StatusUncertainNotAllNodesAvailable {
		t.Errorf("an endless folder: %v", status)
	}
}

func TestGatewayShowsNodesWhereItIsTold(t *testing.T) {
	source, f := newShelves(t, 2, 100), newFront(t)
	ns := f.add("shelves", source.url, shelvesURI, time.Minute,
		&quoratev1.ShownNode{Path: "S1/0", At: "Plant/Hall"}, &quoratev1.ShownNode{Node: "nsu=" + shelvesURI + ";s=S2"},
		&quoratev1.ShownNode{Path: "S3", At: "Plant"}, &quoratev1.ShownNode{Path: "None", At: "Plant"})
	plant, hall := stateKey("folders/Plant").NodeID(), stateKey("folders/Plant/Hall").NodeID()
	if got, _ := f.names(objectsFolder, ua.BrowseDirectionForward); !slices.Contains(got, "Plant") || !slices.Contains(got, "S2") || slices.Contains(got, "S1") {
		t.Errorf("Objects has %v", got)
	}
	for _, c := range []struct {
		node      *ua.NodeID
		direction ua.BrowseDirection
		want      string
	}{
		{plant, ua.BrowseDirectionBoth, "Objects Hall S3"},
		{hall, ua.BrowseDirectionForward, "0"},
		{ua.NewStringNodeID(ns, "S1.0"), ua.BrowseDirectionInverse, "Hall"},
		{ua.NewStringNodeID(ns, "S2"), ua.BrowseDirectionBoth, "Objects 0 1"},
		{ua.NewStringNodeID(ns, "S3"), ua.BrowseDirectionInverse, "Plant"},
		{ua.NewStringNodeID(ns, "S4"), ua.BrowseDirectionInverse, ""},
	} {
		if got, status := f.names(c.node, c.direction); strings.Join(got, " ") != c.want || status != ua.StatusOK {
			t.Errorf("%v, %v: %v, %v; want %s", c.node, c.direction, got, status, c.want)
		}
	}
	folder := func(name string) *ua.QualifiedName { return &ua.QualifiedName{NamespaceIndex: stateIndex, Name: name} }
	if got := f.follow(objectsFolder, folder("Plant"), folder("Hall"), &ua.QualifiedName{NamespaceIndex: ns, Name: "0"}); got != space.StringKey(ns, "S1.0") {
		t.Errorf("the path through the folders leads to %v", got)
	}
	if got, status := f.gateway.Children(t.Context(), plant); len(got) != 2 || got[0].BrowseName.Name != "Hall" || got[1].NodeClass != ua.NodeClassObject || status != ua.StatusOK {
		t.Errorf("the tag browser gets %v: %v", got, status)
	}
}

func (f *front) monitor(node *ua.NodeID) {
	f.t.Helper()
	sub := askFront[*ua.CreateSubscriptionResponse](f, &ua.CreateSubscriptionRequest{RequestedLifetimeCount: 100_000, PublishingEnabled: true}).SubscriptionID
	if result := askFront[*ua.CreateMonitoredItemsResponse](f, &ua.CreateMonitoredItemsRequest{SubscriptionID: sub, ItemsToCreate: []*ua.MonitoredItemCreateRequest{{
		ItemToMonitor:  &ua.ReadValueID{NodeID: node, AttributeID: ua.AttributeIDValue, DataEncoding: &ua.QualifiedName{}},
		MonitoringMode: ua.MonitoringModeReporting, RequestedParameters: &ua.MonitoringParameters{QueueSize: 10},
	}}}).Results[0]; result.StatusCode != ua.StatusOK {
		f.t.Fatalf("monitor %v: %v", node, result.StatusCode)
	}
}

func TestGatewayPushesTheNamespaceArray(t *testing.T) {
	source, f := newShelves(t, 0, 1), newFront(t)
	f.monitor(ua.NewNumericNodeID(0, id.Server_NamespaceArray))
	f.add("shelves", source.url, shelvesURI, time.Minute)
	testkit.Eventually(t, "the source's namespace is published", func() bool {
		for _, data := range askFront[*ua.PublishResponse](f, &ua.PublishRequest{}).NotificationMessage.NotificationData {
			for _, item := range data.Value.(*ua.DataChangeNotification).MonitoredItems {
				if slices.Contains(item.Value.Value.Value().([]string), shelvesURI) {
					return true
				}
			}
		}
		return false
	})
}

func TestGatewayHasAHistoryWhereTheSourceHasNone(t *testing.T) {
	store, err := history.Open(history.Config{Duration: time.Hour, MemoryBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(store.Close)
	source := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1})
	f := newFront(t, func(c *gateway.Config) { c.History = store })
	ns := f.add("kepware", source.URL, testbed.Namespace, time.Minute)
	name, level := ua.NewStringNodeID(ns, "Name"), ua.NewStringNodeID(ns, "Level")
	historizing := func() bool { return f.read(name, ua.AttributeIDHistorizing).Value.Bool() }
	if _, status := f.history(name, 2); status != ua.StatusGoodNoData || historizing() {
		t.Errorf("before it is monitored: %v, Historizing %v", status, historizing())
	}
	f.monitor(name)
	ends := func(want ...any) func() bool {
		return func() bool {
			got, _ := f.history(name, 2)
			return slices.Equal(got[max(len(got)-len(want), 0):], want)
		}
	}
	testkit.Eventually(t, "the first value is kept", ends("line-a"))
	for _, value := range []string{"b", "c"} {
		if err := source.Do(nil, "set", "Name", "String", value); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "the value is kept", ends(value))
	}
	if access := f.read(name, ua.AttributeIDAccessLevel).Value.Value().(byte); access&byte(ua.AccessLevelTypeHistoryRead) == 0 || !historizing() {
		t.Errorf("AccessLevel is %b, Historizing %v", access, historizing())
	}

	// The source has a history of Level, and the points that clients leave unused are given back.
	if err := source.Do(nil, "set", "Level", "Double", 51); err != nil {
		t.Fatal(err)
	}
	oldest := f.historyPage(level, 1, nil).ContinuationPoint
	var newest []byte
	for range gateway.MaxHistoryPoints {
		newest = f.historyPage(level, 1, nil).ContinuationPoint
	}
	if gone, held := f.historyPage(level, 1, oldest), f.historyPage(level, 1, newest); gone.StatusCode != ua.StatusBadContinuationPointInvalid || len(newest) == 0 || held.StatusCode != ua.StatusOK {
		t.Errorf("the oldest point gives %v, the newest %v", gone.StatusCode, held.StatusCode)
	}

	source.Stop()
	testkit.Eventually(t, "the history outlives the source", ends("line-a", "b", "c", ua.StatusBadNoCommunication))
	if _, status := f.history(level, 2); status != ua.StatusBadNoCommunication {
		t.Errorf("what was never monitored: %v", status)
	}
}
