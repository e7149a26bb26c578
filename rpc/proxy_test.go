package rpc

import (
	"fmt"
	"net/http"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// TestInstancesAreTheirOwners asks at each member of two, so at the leader and through a follower.
// The viewer has the proxy's name, and knows the session.
func TestInstancesAreTheirOwners(t *testing.T) {
	t.Parallel()
	people, ctx := newSite(t), testContext(t)
	for i, n := range openGroup(t, 2, node.Limits{}) {
		h, id := serve(t, Config{Node: n, Credentials: people.member}), fmt.Sprint("edge-", i)
		as := func(c *pki.Credentials) quoratev1.GateServiceClient {
			return quoratev1.NewGateServiceClient(h.dial(t, c))
		}
		renewal := &quoratev1.RenewGateRequest{Id: id, Session: session, NoWait: true}
		removal := func(by string) *quoratev1.RemoveInstanceRequest {
			return &quoratev1.RemoveInstanceRequest{RequestId: by + id, Id: id, Session: session, Drained: true}
		}
		proxy := as(people.proxy)
		if role := register(t, proxy, id, session).GetInstance().GetActor().GetRole(); role != "proxy" {
			t.Errorf("registered by a %s", role)
		}
		for _, other := range []quoratev1.GateServiceClient{as(people.viewer), as(people.member)} {
			_, err := other.RegisterInstance(ctx, &quoratev1.RegisterInstanceRequest{RequestId: "take" + id, Id: id, Session: session + "2"})
			assertRefused(t, err, codes.FailedPrecondition, fsm.ReasonInstanceTaken, "id")
			_, err = other.RenewGate(ctx, renewal)
			assertRefused(t, err, codes.FailedPrecondition, fsm.ReasonStaleSession, "session")
			_, err = other.RemoveInstance(ctx, removal("other"))
			assertRefused(t, err, codes.FailedPrecondition, fsm.ReasonStaleSession, "session")
		}
		_, err := proxy.RemoveInstance(ctx, &quoratev1.RemoveInstanceRequest{RequestId: "any", Id: id})
		assertRefused(t, err, codes.PermissionDenied, ReasonPermissionDenied, "")
		if _, err := proxy.RenewGate(ctx, renewal); err != nil {
			t.Errorf("the proxy renews: %v", err)
		}
		if _, err := proxy.RemoveInstance(ctx, removal("own")); err != nil {
			t.Errorf("the proxy leaves: %v", err)
		}
	}
}

func TestAViewerHasASmallQuota(t *testing.T) {
	t.Parallel()
	people := newSite(t)
	h := serve(t, Config{Node: openGroup(t, 1, node.Limits{})[0], Credentials: people.member})
	viewer, proxy := quoratev1.NewGateServiceClient(h.dial(t, people.viewer)), quoratev1.NewGateServiceClient(h.dial(t, people.proxy))
	for i := range fsm.MaxViewerInstances {
		register(t, viewer, fmt.Sprint("v", i), session)
	}
	_, err := viewer.RegisterInstance(testContext(t), &quoratev1.RegisterInstanceRequest{RequestId: "more", Id: "more", Session: session})
	assertRefused(t, err, codes.ResourceExhausted, fsm.ReasonTooManyInstances, "")
	for i := range fsm.MaxViewerInstances + 1 {
		register(t, proxy, fmt.Sprint("p", i), session)
	}
}

// TestWhatAProxySees covers what TestRoles can't: the content of an answer, and what is no method.
func TestWhatAProxySees(t *testing.T) {
	t.Parallel()
	people := newSite(t)
	open := func(http.ResponseWriter, *http.Request, pki.Identity) {}
	h := serve(t, Config{
		Node: openGroup(t, 1, node.Limits{})[0], Credentials: people.member, Page: openPage(open), Metrics: newMetrics(t),
		Routes: map[string]func(http.ResponseWriter, *http.Request, pki.Identity){"GET /files/": open},
	})
	list, err := quoratev1.NewMemberServiceClient(h.dial(t, people.proxy)).ListMembers(testContext(t), &quoratev1.ListMembersRequest{})
	if err != nil || len(list.GetMembers()) != 1 || !proto.Equal(list.GetMembers()[0], &quoratev1.Member{Id: "m1", Leader: true}) {
		t.Errorf("the members: %v, %v", list, err)
	}
	client, base := h.httpClient(t, people.proxy)
	for _, path := range []string{PagePath, "/files/a", metricsPath, "/v1/topology", "/v1/instances"} {
		if code, body := get(t, client, base+path); code != http.StatusForbidden {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
}

type openPage func(http.ResponseWriter, *http.Request, pki.Identity)

// ServePage serves whoever gets as far.
func (p openPage) ServePage(w http.ResponseWriter, r *http.Request, who pki.Identity) { p(w, r, who) }
