package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// One name in NFD and in NFC.
const decomposed, composed = "/Ru\u0308hrer", "/R\u00fchrer"

func nasAt(place string) *quoratev1.Origin {
	return &quoratev1.Origin{Id: "nas", Type: "nfs", Place: place, Nfs: &quoratev1.NfsOrigin{Path: "/mnt/nas"}}
}

func TestOriginsOverREST(t *testing.T) {
	t.Parallel()
	h := serve(t, Config{Node: openGroup(t, 1, node.Limits{})[0]})
	call := func(want int, method, path string, body any, headers ...string) map[string]any {
		t.Helper()
		code, _, answer := h.restCall(t, method, path, body, headers...)
		if code != want {
			t.Fatalf("%s %s: %d %v, want %d", method, path, code, answer, want)
		}
		return answer
	}
	get := func() *quoratev1.RegisteredOrigin {
		t.Helper()
		list, err := quoratev1.NewOriginServiceClient(h.dial(t, nil)).ListOrigins(testContext(t), &quoratev1.ListOriginsRequest{})
		if err != nil || len(list.GetOrigins()) != 1 {
			t.Fatal(list, err)
		}
		return list.GetOrigins()[0]
	}
	call(200, "POST", "/v1/origins", `{"requestId":"1","origin":{"id":"nas","type":"nfs","place":"`+decomposed+`","nfs":{"path":"/mnt/nas"}}}`)
	first := get()
	if o := first.GetOrigin(); o.GetPlace() != composed || o.GetPriority() != 100 || !o.GetEnabled() {
		t.Errorf("registered as %v", o)
	}
	update := fmt.Sprintf(`"expectedRevision":"%d","origin":{"type":"nfs","priority":0,"nfs":{"path":"/mnt/new"}}}`, first.GetRevision())
	call(200, "PUT", "/v1/origins/nas", `{"requestId":"2",`+update)
	call(400, "PUT", "/v1/origins/nas", `{"requestId":"3",`+update)
	call(200, "POST", "/v1/origins/nas:setEnabled", `{"requestId":"4","enabled":false}`)
	if o := get().GetOrigin(); o.GetNfs().GetPath() != "/mnt/new" || o.GetPriority() != 0 || o.GetEnabled() {
		t.Errorf("updated and disabled: %v", o)
	}
	if answer := call(200, "GET", "/v1/origins/nas", nil); !strings.Contains(fmt.Sprint(answer), "/mnt/new") {
		t.Errorf("got %v", answer)
	}
	call(200, "DELETE", "/v1/origins/nas", nil, "X-Request-Id", "5")
	call(404, "GET", "/v1/origins/nas", nil)
}

func TestPinsHoldInAnyCaseAndComeByPages(t *testing.T) {
	t.Parallel()
	n := openGroup(t, 1, node.Limits{})[0]
	service := quoratev1.NewOriginServiceClient(serve(t, Config{Node: n, Limits: Limits{MaxPageBytes: 250}}).dial(t, nil))
	ctx, sum := testContext(t), strings.Repeat("AB", 32)
	for i, path := range []string{decomposed, "/c", "/B", "/a", "/d", strings.ToUpper(composed)} {
		if _, err := service.PinFile(ctx, &quoratev1.PinFileRequest{RequestId: fmt.Sprint(i), Path: path, Sha256: sum}); err != nil {
			t.Fatal(err)
		}
	}
	for size, wantPages := range map[uint32]int{2: 3, 0: 2} {
		var paths []string
		pages := 0
		for request := (&quoratev1.ListPinsRequest{PageSize: size}); pages == 0 || request.GetPageToken() != ""; pages++ {
			page, err := service.ListPins(ctx, request)
			if err != nil {
				t.Fatal(err)
			}
			for _, pin := range page.GetPins() {
				paths = append(paths, pin.GetPath())
			}
			request.PageToken = page.GetNextPageToken()
		}
		if !slices.Equal(paths, []string{"/a", "/B", "/c", "/d", composed}) || pages != wantPages {
			t.Errorf("by %d: %q on %d pages, want %d", size, paths, pages, wantPages)
		}
	}
	if got := n.Local().State.PinOf(strings.ToLower(composed)); got != strings.ToLower(sum) {
		t.Errorf("the pin is %q", got)
	}
	_, err := service.ListPins(ctx, &quoratev1.ListPinsRequest{PageToken: "2"})
	assertRefused(t, err, codes.InvalidArgument, ReasonInvalidArgument, "page_token")
}

func TestViewersAreNotToldOfPins(t *testing.T) {
	t.Parallel()
	h, ctx := serve(t, Config{Node: openGroup(t, 1, node.Limits{})[0]}), testContext(t)
	origins := quoratev1.NewOriginServiceClient(h.dial(t, nil))
	pinned, err := origins.PinFile(ctx, &quoratev1.PinFileRequest{RequestId: "1", Path: "/a", Sha256: strings.Repeat("0", 64)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := origins.RegisterOrigin(ctx, &quoratev1.RegisterOriginRequest{RequestId: "2", Origin: nasAt("")}); err != nil {
		t.Fatal(err)
	}
	for role, told := range map[pki.Role]bool{pki.RoleViewer: false, pki.RoleOperator: true} {
		conn, err := h.InProcess(pki.Identity{Name: "vera", Role: role}, "test")
		if err != nil {
			t.Fatal(err)
		}
		events := quoratev1.NewEventServiceClient(conn)
		list, err := events.ListEvents(ctx, &quoratev1.ListEventsRequest{})
		if err != nil || slices.ContainsFunc(list.GetEvents(), func(e *quoratev1.Event) bool { return e.GetPinChanged() != nil }) != told {
			t.Errorf("%s lists %v, %v", role, list, err)
		}
		watch, err := events.WatchEvents(ctx, &quoratev1.WatchEventsRequest{
			FromRevision: pinned.GetHeader().GetRevision(), Kinds: []string{"pin_changed", "origin_changed"},
		})
		var news *quoratev1.WatchEventsResponse
		for err == nil && len(news.GetEvents()) == 0 {
			news, err = watch.Recv()
		}
		if err != nil || (news.GetEvents()[0].GetPinChanged() != nil) != told {
			t.Errorf("%s watches %v, %v", role, news, err)
		}
	}
}

func TestMisplacedPasswordGoesNowhere(t *testing.T) {
	t.Parallel()
	n := openGroup(t, 1, node.Limits{})[0]
	h := serve(t, Config{Node: n})
	conn, ctx := h.dial(t, nil), testContext(t)
	const password = "Hush"
	o := &quoratev1.Origin{Id: "store", Type: "s3", S3: &quoratev1.S3Origin{Endpoint: "https://key:" + password + "@store", Bucket: "b"}}
	origins := quoratev1.NewOriginServiceClient(conn)
	_, registered := origins.RegisterOrigin(ctx, &quoratev1.RegisterOriginRequest{RequestId: "r", Origin: o})
	_, updated := origins.UpdateOrigin(ctx, &quoratev1.UpdateOriginRequest{RequestId: "u", Origin: o})
	_, published := quoratev1.NewTopologyServiceClient(conn).PublishTopology(ctx, publish("p", 0, &quoratev1.Topology{Origins: []*quoratev1.Origin{o}}))
	for _, err := range []error{registered, updated, published} {
		if detailsOf(err).info.GetReason() != fsm.ReasonInvalidOrigin || strings.Contains(status.Convert(err).Proto().String(), password) {
			t.Errorf("the answer is %v", err)
		}
	}
	if records := h.audited(); len(records) != 3 || strings.Contains(fmt.Sprintf("%+v", records), password) {
		t.Errorf("the audit has %+v", records)
	}
	// An id that had been in the log would be refused for another command.
	for _, id := range []string{"r", "u", "p"} {
		if _, err := origins.RegisterOrigin(ctx, &quoratev1.RegisterOriginRequest{RequestId: id, Origin: nasAt("")}); err != nil {
			t.Errorf("request %s was proposed: %v", id, err)
		}
	}
}

func TestOperatorPublishesAroundOrigins(t *testing.T) {
	t.Parallel()
	a := openAppliers(t)
	h, ctx := serve(t, Config{Node: a.node}), testContext(t)
	conn, err := h.InProcess(pki.Identity{Name: "otto", Role: pki.RoleOperator}, "test")
	if err != nil {
		t.Fatal(err)
	}
	operator := quoratev1.NewTopologyServiceClient(conn)
	declaring := func(topology *quoratev1.Topology) *quoratev1.Topology {
		topology.Origins, topology.Subtrees = []*quoratev1.Origin{nasAt(decomposed)}, []*quoratev1.Subtree{{Path: decomposed}}
		return topology
	}
	plan, err := operator.PlanTopology(ctx, &quoratev1.PlanTopologyRequest{Topology: declaring(lineA())})
	if !slices.ContainsFunc(plan.GetChanges(), func(c *quoratev1.TopologyChange) bool {
		return proto.Equal(c, &quoratev1.TopologyChange{Path: "origins[nas].place", After: composed})
	}) {
		t.Fatalf("the plan is %v, %v", plan, err)
	}
	_, err = operator.PublishTopology(ctx, publish("p0", 0, declaring(lineA())))
	assertRefused(t, err, codes.PermissionDenied, fsm.ReasonAdministratorNeeded, "topology.origins")
	if g := mustPublish(t, h.dial(t, nil), "p1", 0, declaring(lineA())); g.GetDigest() != plan.GetDigest() {
		t.Errorf("published %s, planned %s", g.GetDigest(), plan.GetDigest())
	}
	a.apply("m2", 1, true)
	a.apply("m1", 1, true)

	// He changes a set, and gives its roll-out up.
	if _, err := operator.PublishTopology(ctx, publish("p2", 1, declaring(withM3()))); err != nil {
		t.Fatal(err)
	}
	if _, err := quoratev1.NewApplyServiceClient(conn).RollbackApply(ctx, &quoratev1.RollbackApplyRequest{
		RequestId: "b", Set: "line-a", ExpectedGeneration: proto.Uint64(2),
	}); err != nil {
		t.Fatal(err)
	}
	list, err := quoratev1.NewOriginServiceClient(conn).ListOrigins(ctx, &quoratev1.ListOriginsRequest{})
	if err != nil || len(list.GetOrigins()) != 1 || !list.GetOrigins()[0].GetDeclared() || list.GetSubtrees()[0].GetPath() != composed {
		t.Errorf("the registry is %v, %v", list, err)
	}
}
