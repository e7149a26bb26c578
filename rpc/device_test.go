package rpc

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	trustNone     = quoratev1.TrustLevel_TRUST_LEVEL_NONE
	trustComplete = quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE
)

// devicePlant is a member with certificates and the adapters a and b, and an operator's clients.
type devicePlant struct {
	*harness
	t        *testing.T
	ctx      context.Context
	site     *site
	adapters quoratev1.AdapterServiceClient
	devices  quoratev1.DeviceServiceClient
}

func newDevicePlant(t *testing.T) *devicePlant {
	t.Parallel()
	p := &devicePlant{t: t, ctx: testContext(t), site: newSite(t)}
	p.harness = serve(t, Config{Node: openGroup(t, 1, node.Limits{})[0], Credentials: p.site.member, AllowAdapterURL: func(string) error {
		return errors.New("it is not in adapters.allowedUrls")
	}})
	conn := p.dial(t, p.site.operator)
	p.adapters, p.devices = quoratev1.NewAdapterServiceClient(conn), quoratev1.NewDeviceServiceClient(conn)
	for _, name := range []string{"a", "b"} {
		p.must(p.adapters.PutAdapter(p.ctx, &quoratev1.PutAdapterRequest{RequestId: name, Adapter: name, Settings: &quoratev1.AdapterSettings{
			StormPercent: 50, StormWindow: durationpb.New(time.Hour),
		}}))
	}
	return p
}

func (p *devicePlant) must(_ any, err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// chunkOf registers so many devices of adapter a, from a number on.
func chunkOf(from, n int) *quoratev1.RegisterDevicesRequest {
	request := &quoratev1.RegisterDevicesRequest{RequestId: rand.Text(), Adapter: "a"}
	for i := range n {
		request.Devices = append(request.Devices, &quoratev1.DeviceRegistration{
			Id: fmt.Sprintf("d%04d", from+i), Properties: map[string]string{"hall": "a"}, PrivateProperties: map[string]string{"key": "secret"},
		})
	}
	return request
}

func (p *devicePlant) report(level quoratev1.TrustLevel, from, n int) *quoratev1.ReportLevelsResponse {
	request := &quoratev1.ReportLevelsRequest{Adapter: "a"}
	for i := range n {
		request.Reports = append(request.Reports, &quoratev1.LevelReport{Id: fmt.Sprintf("d%04d", from+i), Level: level})
	}
	response, err := p.devices.ReportLevels(p.ctx, request)
	if err != nil {
		p.t.Error(err)
	}
	return response
}

func TestAdapterMayOnlyActForItself(t *testing.T) {
	p := newDevicePlant(t)
	conn := p.dial(t, p.site.adapter)
	own := []string{
		"GetAdapter", "RegisterDevices", "StreamRegistration", "RemoveDevices", "ReportHeartbeats", "ReportLevels",
		"ConfirmDevices", "WatchAudits", "AnswerAudit", "ListDevices",
	}
	for _, method := range methodsOf(services) {
		if got := rules[fullName(method)].adapters; got != slices.Contains(own, string(method.Name())) {
			t.Errorf("adapters may call %s: %t", method.Name(), got)
		}
		if err := callEmpty(t, conn, method); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s, without its name: %v", method.Name(), err)
		}
	}
	devices, other, takeOver := quoratev1.NewDeviceServiceClient(conn), chunkOf(1, 1), chunkOf(1, 1)
	other.Adapter, takeOver.TakeOver = "b", true
	p.must(devices.RegisterDevices(p.ctx, chunkOf(0, 1)))
	for name, request := range map[string]*quoratev1.RegisterDevicesRequest{"for another": other, "taking over": takeOver} {
		if _, err := devices.RegisterDevices(p.ctx, request); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s: %v", name, err)
		}
	}
	p.must(p.devices.RegisterDevices(p.ctx, other))
	_, err := devices.ReportLevels(p.ctx, &quoratev1.ReportLevelsRequest{Adapter: "a", Reports: []*quoratev1.LevelReport{{Id: "d0001", Level: trustNone}}})
	if reasonOf(status.Convert(err)) != fsm.ReasonDeviceTaken {
		t.Errorf("a report of another's device: %v", err)
	}
	web, base := p.httpClient(t, p.site.adapter)
	for path, want := range map[string]int{"/v1/devices?adapter=a": 200, "/v1/devices?adapter=b": 403, "/v1/topology": 403} {
		response, err := web.Get(base + path)
		p.must(response, err)
		if response.Body.Close(); response.StatusCode != want {
			t.Errorf("%s: %s", path, response.Status)
		}
	}
}

func TestPrivatePropertiesAreNotForViewers(t *testing.T) {
	p := newDevicePlant(t)
	p.must(p.devices.RegisterDevices(p.ctx, chunkOf(0, 1)))
	for who, shown := range map[*pki.Credentials]bool{p.site.viewer: false, p.site.operator: true, p.site.adapter: true} {
		devices := quoratev1.NewDeviceServiceClient(p.dial(t, who))
		list, err := devices.ListDevices(p.ctx, &quoratev1.ListDevicesRequest{Adapter: "a"})
		p.must(list, err)
		one, _ := devices.GetDevices(p.ctx, &quoratev1.GetDevicesRequest{Ids: []string{"d0000"}})
		if text := fmt.Sprint(list, one); strings.Contains(text, "secret") != shown || !strings.Contains(text, "hall") {
			t.Errorf("%s sees %s", who.Identity().Name, text)
		}
	}
	if records := fmt.Sprint(p.audited()); strings.Contains(records, "secret") {
		t.Errorf("the audit trail has %s", records)
	}
}

func TestDeviceQueries(t *testing.T) {
	p := newDevicePlant(t)
	p.must(p.devices.RegisterDevices(p.ctx, chunkOf(0, 250)))
	if first, again := p.report(trustNone, 10, 120), p.report(trustNone, 10, 120); first.GetResult().GetEdges() != 120 || again.GetResult().GetEdges() != 0 {
		t.Errorf("reported twice: %v, %v", first, again)
	}
	var pages []int
	for request := (&quoratev1.ListDevicesRequest{Level: trustNone, Reason: quoratev1.TrustReason_TRUST_REASON_REPORT}); len(pages) == 0 || request.PageToken != ""; {
		page, err := p.devices.ListDevices(p.ctx, request)
		p.must(page, err)
		pages, request.PageToken = append(pages, len(page.GetDevices())), page.GetNextPageToken()
	}
	found, _ := p.devices.ListDevices(p.ctx, &quoratev1.ListDevicesRequest{Contains: "024"})
	summary, _ := p.adapters.ListAdapters(p.ctx, &quoratev1.ListAdaptersRequest{})
	if !slices.Equal(pages, []int{100, 20}) || len(found.GetDevices()) != 11 || !proto.Equal(summary.GetDevices(), &quoratev1.LevelCounts{None: 120, Complete: 130}) {
		t.Errorf("pages of %v, %d found by a part of their id, summary %v", pages, len(found.GetDevices()), summary)
	}
	_, noDevice := p.devices.GetDevices(p.ctx, &quoratev1.GetDevicesRequest{Ids: []string{"d0001", "nobody"}})
	_, noAdapter := p.devices.ListDevices(p.ctx, &quoratev1.ListDevicesRequest{Adapter: "nobody"})
	if status.Code(noDevice) != codes.NotFound || status.Code(noAdapter) != codes.NotFound {
		t.Errorf("unknown ones: %v; %v", noDevice, noAdapter)
	}
	_, err := p.adapters.PutAdapter(p.ctx, &quoratev1.PutAdapterRequest{RequestId: "c", Adapter: "c", Settings: &quoratev1.AdapterSettings{AuditUrl: "http://elsewhere/"}})
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "settings.audit_url") {
		t.Errorf("a URL that is not allowed: %v", err)
	}
}

// TestReportsAtOnceAllHold has callers make each other's edges void: each answer still means that the
// report held, so what all report last is what stands.
func TestReportsAtOnceAllHold(t *testing.T) {
	p := newDevicePlant(t)
	p.must(p.devices.RegisterDevices(p.ctx, chunkOf(0, 20)))
	for _, level := range []quoratev1.TrustLevel{trustNone, trustComplete, trustNone} {
		var callers sync.WaitGroup
		var edges atomic.Uint32
		for caller := range 8 {
			callers.Go(func() { edges.Add(p.report(level, caller, 13).GetResult().GetEdges()) })
		}
		callers.Wait()
		list, err := p.devices.ListDevices(p.ctx, &quoratev1.ListDevicesRequest{Level: level})
		if err != nil || len(list.GetDevices()) != 20 || edges.Load() != 20 {
			t.Errorf("%d are %v after %d edges: %v", len(list.GetDevices()), level, edges.Load(), err)
		}
	}
}

func TestWatchOfDevicesResumesWithinARevision(t *testing.T) {
	p := newDevicePlant(t)
	stream, err := p.devices.StreamRegistration(p.ctx)
	p.must(stream, err)
	for chunk := range 2 {
		request := chunkOf(chunk*750, 750)
		request.Registration = &quoratev1.RegistrationChunk{Chunk: uint32(chunk), Last: chunk == 1}
		p.must(nil, stream.Send(&quoratev1.StreamRegistrationRequest{Request: request}))
		answer, err := stream.Recv()
		if r := answer.GetResponse(); err != nil || len(r.GetBirths()) != 750 || r.GetBirths()[0] == 0 || r.GetRegistration().GetOpen() == (chunk == 1) {
			t.Fatalf("chunk %d: %v, %v", chunk, r.GetRegistration(), err)
		}
	}
	live, err := p.devices.WatchDevices(p.ctx, &quoratev1.WatchDevicesRequest{})
	p.must(live, err)
	p.must(live.Recv())
	away, err := p.devices.PlanAbsence(p.ctx, &quoratev1.PlanAbsenceRequest{RequestId: "away", Adapter: "a", Duration: durationpb.New(time.Hour)})
	p.must(away, err)
	revision, page := away.GetHeader().GetRevision(), &quoratev1.WatchDevicesResponse{}
	for len(page.GetChanges()) == 0 {
		page, err = live.Recv()
		p.must(page, err)
	}
	if len(page.GetChanges()) != fsm.MaxDeviceBatch || page.GetHeader().GetRevision() != revision-1 {
		t.Fatalf("%d changes, and all up to revision %d of %d", len(page.GetChanges()), page.GetHeader().GetRevision(), revision)
	}
	resumed, err := p.devices.WatchDevices(p.ctx, &quoratev1.WatchDevicesRequest{FromRevision: revision, AfterDevice: page.GetChanges()[999].GetId()})
	p.must(resumed, err)
	if rest, err := resumed.Recv(); err != nil || len(rest.GetChanges()) != 500 || rest.GetChanges()[0].GetId() != "d1000" || rest.GetHeader().GetRevision() < revision {
		t.Errorf("resumed: %d changes, %v, %v", len(rest.GetChanges()), rest.GetHeader(), err)
	}
}

func TestStormIsMergedAndAudited(t *testing.T) {
	p := newDevicePlant(t)
	p.must(p.devices.RegisterDevices(p.ctx, chunkOf(0, 1000)))
	p.must(p.devices.RegisterDevices(p.ctx, chunkOf(1000, 1)))
	audits, err := p.devices.WatchAudits(p.ctx, &quoratev1.WatchAuditsRequest{Adapter: "a"})
	p.must(audits, err)
	storm := p.report(trustNone, 0, 600).GetHeader().GetRevision()
	watch, err := p.devices.WatchDevices(p.ctx, &quoratev1.WatchDevicesRequest{FromRevision: storm, MergeStorms: true})
	p.must(watch, err)
	if page, err := watch.Recv(); err != nil || len(page.GetChanges()) != 1 || page.GetChanges()[0].GetStandsFor() != 600 {
		t.Errorf("the storm is told as %v, %v", page, err)
	}
	for _, want := range []int{1000, 1} {
		if page, err := audits.Recv(); err != nil || len(page.GetDevices()) != want || page.GetLast() != (want == 1) || page.GetAudit().GetCause() != "storm" {
			t.Fatalf("a page of %d devices for %v: %v", len(page.GetDevices()), page.GetAudit(), err)
		}
	}
	p.must(p.devices.AnswerAudit(p.ctx, &quoratev1.AnswerAuditRequest{Adapter: "a", Audit: 1}))
	p.report(trustComplete, 1, 599)
	sum := sha256.Sum256([]byte("d0000"))
	for _, differs := range []uint64{0, 1} {
		answer, err := p.devices.ConfirmDevices(p.ctx, &quoratev1.ConfirmDevicesRequest{Adapter: "a", Untrusted: 1, Digest: binary.BigEndian.Uint64(sum[:]) ^ differs})
		if err != nil || answer.GetAudit().GetWanted() != (differs == 1) {
			t.Errorf("a digest that differs by %d: %v, %v", differs, answer, err)
		}
	}
}
