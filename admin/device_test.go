package admin

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	adaptersMethod = quoratev1.AdapterService_ListAdapters_FullMethodName
	devicesMethod  = quoratev1.DeviceService_ListDevices_FullMethodName
)

// deviceAnswers have an adapter in each state, and a page of devices that is not the last.
func deviceAnswers() map[string]proto.Message {
	const available, none = quoratev1.AdapterState_ADAPTER_STATE_AVAILABLE, quoratev1.TrustLevel_TRUST_LEVEL_NONE
	return map[string]proto.Message{
		adaptersMethod: &quoratev1.ListAdaptersResponse{
			Devices: &quoratev1.LevelCounts{None: 1_000_090, Poor: 2, Partial: 3, Complete: 14},
			Adapters: []*quoratev1.Adapter{
				{Name: "away", State: quoratev1.AdapterState_ADAPTER_STATE_PLANNED, Suspect: true, Unreachable: "timeout", Absence: &quoratev1.Absence{Reason: "new rack"}},
				{Name: "dead", State: quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE, Suspect: true, Unreachable: "status 503", Devices: &quoratev1.LevelCounts{None: 1_000_000}},
				{Name: "fine", State: available, Devices: &quoratev1.LevelCounts{Poor: 2, Partial: 3, Complete: 4}},
				{Name: "storm", State: available, Suspect: true, Devices: &quoratev1.LevelCounts{None: 90, Complete: 10}, Audit: &quoratev1.Audit{Number: 2, Wanted: true, Cause: "storm"}},
			},
			Sinks: []*quoratev1.Sink{{Name: "kafka", Backlog: 12_345}, {Name: "mqtt", NeedsResync: true}},
		},
		devicesMethod: &quoratev1.ListDevicesResponse{NextPageToken: "hall 1/b&c", Devices: []*quoratev1.Device{
			{Id: "a", Adapter: "dead", Level: none, Reason: quoratev1.TrustReason_TRUST_REASON_ADAPTER, Properties: map[string]string{"site": "Ulm"}},
			{Id: "hall 1/b&c", Adapter: "away", Level: none, Reason: quoratev1.TrustReason_TRUST_REASON_PLANNED, PrivateProperties: map[string]string{"key": "hush"}},
		}},
	}
}

func TestThePageOfDevices(t *testing.T) {
	s := serve(t, operator, Limits{})
	s.set(func(o *quoratev1.GetOverviewResponse) {
		o.Concerns = &quoratev1.Concerns{}
		for _, a := range s.answers[quoratev1.AdapterService_ListAdapters_FullMethodName].(*quoratev1.ListAdaptersResponse).GetAdapters() {
			if a.GetName() == "dead" || a.GetName() == "storm" {
				o.Concerns.Adapters = append(o.Concerns.Adapters, a)
			}
		}
	})
	page := s.get(t, "/ui/devices")
	page.wants(t, http.StatusOK,
		"<h1>Devices</h1>", ">1,000,109</a>", "Adapter dead is unavailable", "status 503. All its devices (1000000) are at NONE.", "Adapter storm is suspect",
		"90 of 100 are at NONE", "new rack", "audit 2 is wanted (storm)", `href="/ui/devices?adapter=fine&amp;level=PARTIAL#list-title">3</a>`, "12,345",
		"needs a resync", "hall 1/b&amp;c", "Ulm", `class="level off"><span class="band">NONE`, `class="level bad"><span class="band">NONE`,
	)
	page.lacks(t, "Adapter away", "hush", "To the first", "could not be rendered")
	if n := strings.Count(page.body, `<li class="alert `); n != 2 {
		t.Errorf("%d alarms, want one for the dead adapter and one for the suspect one", n)
	}
}

func TestDevicesAreFilteredAndPaged(t *testing.T) {
	s := serve(t, viewer, Limits{})
	s.get(t, "/ui/devices?contains=hall&adapter=away&level=none&reason=planned&after=a%EF%BF%BD").wants(t, http.StatusOK,
		`value="hall"`, "selected>away<", "selected>NONE<", "selected>planned<",
		`href="/ui/devices?adapter=away&amp;contains=hall&amp;level=none&amp;reason=planned#list-title">To the first`,
		`href="/ui/devices?adapter=away&amp;after=hall&#43;1%2Fb%26c&amp;contains=hall&amp;level=none&amp;reason=planned#list-title">More`,
	)
	want := &quoratev1.ListDevicesRequest{
		Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL, MinRevision: 40}, Adapter: "away", Contains: "hall",
		Level: quoratev1.TrustLevel_TRUST_LEVEL_NONE, Reason: quoratev1.TrustReason_TRUST_REASON_PLANNED, PageSize: listedDevices, PageToken: "a\uFFFD",
	}
	if got := s.called(devicesMethod)[0].request; !proto.Equal(got, want) {
		t.Errorf("asked for %v", got)
	}
	s.get(t, "/ui/devices?level=good").wants(t, http.StatusBadRequest, "<code>level</code>", "NONE, POOR, PARTIAL, COMPLETE")
	s.get(t, "/ui/devices?reason=luck").wants(t, http.StatusBadRequest, "<code>reason</code>")
}

func TestDeviceWordsAreThoseOfTheProtocol(t *testing.T) {
	for value, name := range quoratev1.TrustLevel_name {
		if got := nameOf(trustLevels, value); value != 0 && "TRUST_LEVEL_"+got != name {
			t.Errorf("%s is %q", name, got)
		}
	}
	for value, name := range quoratev1.TrustReason_name {
		if got := nameOf(trustReasons, value); value != 0 && "TRUST_REASON_"+strings.ToUpper(got) != name {
			t.Errorf("%s is %q", name, got)
		}
	}
}

func TestNoDevicesSaysWhatToTypeAndIsLive(t *testing.T) {
	s := serve(t, viewer, Limits{})
	s.answers[adaptersMethod], s.answers[devicesMethod] = &quoratev1.ListAdaptersResponse{}, &quoratev1.ListDevicesResponse{}
	s.get(t, "/ui/devices").wants(t, http.StatusOK, "quorate adapter add", "quorate device register")
	s.get(t, "/ui/devices?contains=x").wants(t, http.StatusOK, "No device matches.")
	w := s.watch(t, s.live("/ui/devices"))
	w.page()
	s.set(func(*quoratev1.GetOverviewResponse) { s.answers = deviceAnswers() })
	answer{code: http.StatusOK, body: w.page()}.wants(t, http.StatusOK, `id="adapter-dead"`, "Ulm")
}

func TestTextOfDevicesIsInert(t *testing.T) {
	s := serve(t, operator, Limits{})
	for _, m := range []proto.Message{s.answers[adaptersMethod], s.answers[devicesMethod]} {
		full(m.ProtoReflect(), 4)
		poison(m.ProtoReflect(), nil)
	}
	s.answers[devicesMethod].(*quoratev1.ListDevicesResponse).Devices[0].Properties = map[string]string{"name" + hostile: "value" + hostile}
	h := url.QueryEscape(hostile)
	page := s.get(t, "/ui/devices?contains="+h+"&adapter="+h+"&after="+h)
	const escaped = "&#34;&gt;&lt;script&gt;"
	page.wants(t, http.StatusOK, `<bdi class="id">`+escaped, "name"+escaped, "value"+escaped)
	checkInert(t, "the devices", page.body)
	checkInert(t, "their stream", s.watch(t, s.live("/ui/devices")).page())
}

func TestTheTimelineTellsOfAdaptersAndDevices(t *testing.T) {
	s := serve(t, viewer, Limits{})
	dead := s.answers[adaptersMethod].(*quoratev1.ListAdaptersResponse).GetAdapters()[1]
	s.events = []*quoratev1.Event{
		{Revision: 9, Body: &quoratev1.Event_AdapterChanged{AdapterChanged: &quoratev1.AdapterChange{Adapter: dead, Change: "unavailable"}}},
		{Revision: 8, Body: &quoratev1.Event_DevicesRemoved{DevicesRemoved: &quoratev1.DevicesRemoved{Adapter: "fine", Ids: strings.Fields("a b c d e f")}}},
	}
	s.get(t, "/ui/timeline").wants(t, http.StatusOK, "adapter dead: unavailable", "status 503", "6 devices removed from adapter fine", "a, b, c, d, e, …")
}
