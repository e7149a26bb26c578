package admin

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	originsMethod = quoratev1.OriginService_ListOrigins_FullMethodName
	pinsMethod    = quoratev1.OriginService_ListPins_FullMethodName
	enableMethod  = quoratev1.OriginService_SetOriginEnabled_FullMethodName
	healthMethod  = quoratev1.FileService_GetOriginHealth_FullMethodName
	checkMethod   = quoratev1.FileService_CheckOrigins_FullMethodName
)

var originChanges = []changeThere{
	{"/ui/origins/check", checkMethod, []string{"Check all origins now"}, nil, "m1, m2 checked the origins. m3 did not answer."},
	{"/ui/origins/enabled?origin=nas&enabled=false", enableMethod, []string{"Disable origin nas", `also on <span class="id">lake</span> can`}, nil, "Origin nas is disabled."},
}

// originAnswers are four origins: one that m2 can't reach, one that is declared, one that is
// disabled, and one that m1 has not heard of. m3 does not answer.
func originAnswers() map[string]proto.Message {
	const healthy, unhealthy = quoratev1.OriginState_ORIGIN_STATE_HEALTHY, quoratev1.OriginState_ORIGIN_STATE_UNHEALTHY
	origin := func(id, kind, place string, priority uint32) *quoratev1.RegisteredOrigin {
		return &quoratev1.RegisteredOrigin{
			Origin: &quoratev1.Origin{Id: id, Type: kind, Place: place, Priority: &priority, Enabled: new(id != "old"), Role: "operator"}, Declared: id == "lake",
		}
	}
	conflicts := []*quoratev1.FileConflict{{Path: "/recipes/a&b.xml", Conflict: "nas has 10 bytes, lake 12"}}
	members := []*quoratev1.MemberOrigins{
		{
			Member: "m1", Reads: 12_345, StaleReads: 77, Failovers: 31, CacheBytes: 1_500_000, CacheLimit: 10e9, Conflicts: conflicts, UnhealthyPlaces: []string{"/firmware"},
			Origins: []*quoratev1.OriginHealth{{Origin: "nas", State: healthy, Latency: durationpb.New(12 * time.Millisecond), Relayed: true}},
		},
		{
			Member: "m2", Conflicts: conflicts, UnhealthyPlaces: []string{"/firmware"}, KeepError: "the cache is too small",
			Origins: []*quoratev1.OriginHealth{{Origin: "nas", State: unhealthy, Error: "connection refused"}},
		},
		{Member: "m3", Error: "it was not reached"},
	}
	header := &quoratev1.ResponseHeader{Revision: 50}
	return map[string]proto.Message{
		originsMethod: &quoratev1.ListOriginsResponse{Origins: []*quoratev1.RegisteredOrigin{
			origin("lake", "s3", "/", 100), origin("nas", "smb", "/recipes", 20), origin("old", "nfs", "/recipes", 10), origin("recipes2", "sftp", "/rec", 5),
		}},
		pinsMethod:   &quoratev1.ListPinsResponse{NextPageToken: "/b&c", Pins: []*quoratev1.Pin{{Path: "/firmware/plc.bin", Sha256: strings.Repeat("ef", 32)}}},
		healthMethod: &quoratev1.GetOriginHealthResponse{Members: members},
		checkMethod:  &quoratev1.CheckOriginsResponse{Header: header, Members: members},
		enableMethod: &quoratev1.SetOriginEnabledResponse{Header: header},
	}
}

func TestThePageOfOrigins(t *testing.T) {
	page := serve(t, operator, Limits{}).get(t, "/ui/origins")
	page.wants(t, http.StatusOK,
		"<h1>Origins</h1>", `href="/files/"`, "All origins at /firmware are unhealthy</strong>: as seen by m1, m2.", "m2 lacks files that it is to keep</strong>: the cache is too small",
		`data-label="m1" class="seen"><span class="level good"><span class="band">healthy</span></span> <span class="line">12 ms`, ">relayed<",
		`data-label="m2" class="seen"><span class="level bad"><span class="band">unhealthy`, "connection refused",
		`data-label="m3" class="seen"><span class="level unknown"><span class="band">no answer`, "it was not reached", "not known yet",
		`"Reads" class="number">12,345<`, `"Stale" class="number">77<`, `"Fail-overs" class="number">31<`, `1.4 MiB <span class="muted">of 9.3 GiB`,
		`"Met by" class="id">m1, m2<`, "/firmware/plc.bin", strings.Repeat("ef", 32), `href="/ui/origins?after=%2Fb%26c#pins-title">More`,
	)
	page.lacks(t, "could not be rendered", "since <time")
	if n := strings.Count(page.body, "/recipes/a&amp;b.xml"); n != 1 {
		t.Errorf("the conflict is there %d times", n)
	}
	if strings.Index(page.body, `id="origin-old"`) > strings.Index(page.body, `id="origin-nas"`) {
		t.Error("the preferred origin of a place is not the first")
	}
	for value, name := range quoratev1.OriginState_name {
		if _, ok := originStates[quoratev1.OriginState(value)]; !ok {
			t.Errorf("%s has no word", name)
		}
	}
}

func TestOriginsOfferWhatTheRoleMay(t *testing.T) {
	const check, disable, enable = `href="/ui/origins/check"`, "enabled=false&amp;origin=nas", "enabled=true&amp;origin=old"
	s := serve(t, viewer, Limits{})
	page := s.get(t, "/ui/origins")
	page.wants(t, http.StatusOK, "connection refused")
	if page.lacks(t, check, disable, enable, "Pins"); len(s.called(pinsMethod)) > 0 {
		t.Error("a viewer's page asked for the pins")
	}
	s.who = operator
	page = s.get(t, "/ui/origins?after=%2Fb")
	page.wants(t, http.StatusOK, check, "To the first")
	if page.lacks(t, disable, enable); s.called(pinsMethod)[0].request.(*quoratev1.ListPinsRequest).GetPageToken() != "/b" {
		t.Errorf("asked for %v", s.called(pinsMethod)[0].request)
	}
	s.who = administrator
	page = s.get(t, "/ui/origins")
	page.wants(t, http.StatusOK, check, disable, enable)
	page.lacks(t, "origin=lake")
}

func TestOriginsAreEnabledAndDisabled(t *testing.T) {
	s := serve(t, administrator, Limits{})
	for i, enabled := range []bool{true, false} {
		s.do(t, http.MethodPost, "/ui/origins/enabled", url.Values{"request": {"r"}, "origin": {"old"}, "enabled": {fmt.Sprint(enabled)}})
		if got := s.called(enableMethod)[i].request; !proto.Equal(got, &quoratev1.SetOriginEnabledRequest{RequestId: "r", Id: "old", Enabled: enabled}) {
			t.Errorf("asked for %v", got)
		}
	}
	s.do(t, http.MethodPost, "/ui/origins/enabled", url.Values{"request": {"r"}, "origin": {"old"}}).wants(t, http.StatusBadRequest, "<code>enabled</code>")
	s.get(t, "/ui/origins/enabled?origin=old&enabled=yes").wants(t, http.StatusBadRequest, "<code>enabled</code>", "true, false")
	s.get(t, "/ui/origins/enabled?origin=none&enabled=true").wants(t, http.StatusNotFound, "<code>origin</code>")
	declared := s.get(t, "/ui/origins/enabled?origin=lake&enabled=false")
	declared.wants(t, http.StatusOK, "publish a topology")
	declared.lacks(t, "<form")
	s.answers[originsMethod].(*quoratev1.ListOriginsResponse).Origins[0].Origin.Enabled = new(false)
	s.get(t, "/ui/origins/enabled?origin=nas&enabled=false").wants(t, http.StatusOK, "No other origin is enabled")
}

func TestNoOriginsSaysWhatToType(t *testing.T) {
	s := serve(t, operator, Limits{})
	s.answers[originsMethod], s.answers[pinsMethod] = &quoratev1.ListOriginsResponse{}, &quoratev1.ListPinsResponse{}
	page := s.get(t, "/ui/origins")
	page.wants(t, http.StatusOK, "quorate origin register", "origins.directories", "quorate origin pin")
	page.lacks(t, "Check now")
}

func TestHealthOfOriginsIsShownThoughNothingTellsOfIt(t *testing.T) {
	s := serve(t, viewer, Limits{Refresh: time.Millisecond})
	w := s.watch(t, s.live("/ui/origins"))
	w.page()
	health := originAnswers()[healthMethod].(*quoratev1.GetOriginHealthResponse)
	health.Members[1].Origins[0].Error = "no route to host"
	s.mu.Lock()
	s.answers[healthMethod] = health
	s.mu.Unlock()
	answer{code: http.StatusOK, body: w.page()}.wants(t, http.StatusOK, "no route to host")
}

func TestTextOfOriginsIsInert(t *testing.T) {
	s := serve(t, administrator, Limits{})
	for _, method := range []string{originsMethod, pinsMethod, healthMethod} {
		full(s.answers[method].ProtoReflect(), 4)
		poison(s.answers[method].ProtoReflect(), nil)
	}
	s.answers[originsMethod].(*quoratev1.ListOriginsResponse).Origins[0].Declared = false
	h := url.QueryEscape(hostile)
	for _, path := range []string{"/ui/origins?after=" + h, "/ui/origins/enabled?enabled=false&origin=" + h, "/ui/origins/enabled?enabled=true&origin=" + h} {
		page := s.get(t, path)
		page.wants(t, http.StatusOK, `<bdi class="id">&#34;&gt;&lt;script&gt;`)
		page.lacks(t, "could not be rendered")
		checkInert(t, path, page.body)
	}
	checkInert(t, "their stream", s.watch(t, s.live("/ui/origins")).page())
}

func TestTheTimelineTellsOfOriginsAndPins(t *testing.T) {
	s := serve(t, viewer, Limits{})
	nas := s.answers[originsMethod].(*quoratev1.ListOriginsResponse).GetOrigins()[1].GetOrigin()
	s.events = []*quoratev1.Event{
		{Revision: 9, Body: &quoratev1.Event_OriginChanged{OriginChanged: &quoratev1.OriginChange{Origin: nas, Change: "disabled"}}},
		{Revision: 8, Body: &quoratev1.Event_PinChanged{PinChanged: &quoratev1.Pin{Path: "/a"}}},
		{Revision: 7, Body: &quoratev1.Event_PinChanged{PinChanged: &quoratev1.Pin{Path: "/a", Sha256: strings.Repeat("ef", 32)}}},
	}
	s.get(t, "/ui/timeline?kind=origin").wants(t, http.StatusOK, "origin nas disabled", "smb at /recipes, priority 20", "/a is no longer pinned", "/a pinned to efefefefefef<")
	if kinds := s.called(quoratev1.EventService_ListEvents_FullMethodName)[0].request.(*quoratev1.ListEventsRequest).GetKinds(); len(kinds) != 2 {
		t.Errorf("the events of origins are %q", kinds)
	}
}
