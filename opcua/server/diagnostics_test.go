package server

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

var (
	securityNode   = ua.NewNumericNodeID(0, securityArray)
	unreadableNode = ua.NewNumericNodeID(0, 60_000)
)

// addDiagnostics gives the rig's space the array that is for administrators, and a variable that
// nobody reads.
func (r *rig) addDiagnostics() {
	r.t.Helper()
	table := space.NewTable()
	if err := table.Edit(func(e *space.Edit) error {
		level, _ := r.v.space.Node(levelKey)
		security, unreadable := *level, *level
		security.Key, security.Value, security.Role = space.KeyOf(securityNode), r.v.diagnosticValues()[securityArray], uint8(RoleAdministrator)
		unreadable.Key, unreadable.AccessLevel, unreadable.Write = space.KeyOf(unreadableNode), 0, nil
		e.Put(&security)
		e.Put(&unreadable)
		return nil
	}); err != nil {
		r.t.Fatal(err)
	}
	r.v.space = r.v.space.With(table)
	r.v.engine.space = r.v.space
}

func readValues(nodes ...*ua.NodeID) *ua.ReadRequest {
	req := &ua.ReadRequest{}
	for _, n := range nodes {
		req.NodesToRead = append(req.NodesToRead, &ua.ReadValueID{NodeID: n, AttributeID: ua.AttributeIDValue})
	}
	return req
}

func TestDiagnosticsSummary(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		dropped, silent := &fakeChannel{}, &fakeChannel{}
		auth := r.create(dropped)
		wantFault(t, r.ask(dropped, auth, &ua.ActivateSessionRequest{UserIdentityToken: ua.NewExtensionObject(&ua.UserNameIdentityToken{})}), ua.StatusBadIdentityTokenRejected)
		r.v.closed(dropped)
		auth = want[*ua.CreateSessionResponse](t, r.ask(silent, nil, &ua.CreateSessionRequest{RequestedSessionTimeout: 60_000})).AuthenticationToken
		want[*ua.ActivateSessionResponse](t, r.ask(silent, auth, &ua.ActivateSessionRequest{}))
		r.after(2 * time.Minute)
		wantFault(t, r.ask(silent, auth, &ua.ActivateSessionRequest{}), ua.StatusBadSessionIDInvalid)
		wantFault(t, r.call(readValues()), ua.StatusBadNothingToDo)
		for _, interval := range []float64{100, 100, 200} {
			r.subscribe(func(c *ua.CreateSubscriptionRequest) { c.RequestedPublishingInterval = interval })
		}
		last := r.subscribe().SubscriptionID
		r.call(&ua.ModifySubscriptionRequest{SubscriptionID: last, RequestedPublishingInterval: 300})
		r.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{last}})

		all := r.v.diagnosticValues()
		expected := summary{
			CurrentSessionCount: 1, CumulatedSessionCount: 3, SessionTimeoutCount: 1, SessionAbortCount: 1,
			SecurityRejectedSessionCount: 1, RejectedSessionCount: 2, SecurityRejectedRequestsCount: 1, RejectedRequestsCount: 3,
			CurrentSubscriptionCount: 3, CumulatedSubscriptionCount: 4, PublishingIntervalCount: 2,
		}
		if got := all[2275](space.ReadContext{}).Value.Value().(*ua.ExtensionObject).Value.(*summary); *got != expected {
			t.Errorf("%+v, want %+v", *got, expected)
		}
		for node, n := range map[uint32]uint32{2276: 0, 2277: 1, 2278: 3, 2279: 1, 3705: 2, 2281: 1, 2282: 1, 2284: 2, 2285: 3, 2286: 4, 2287: 1, 2288: 3} {
			if got := all[node](space.ReadContext{}).Value.Value(); got != n {
				t.Errorf("i=%d is %v, want %d", node, got, n)
			}
		}
	})
}

func TestDiagnosticsOfSessionsAndSubscriptions(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		sub := r.subscribe().SubscriptionID
		r.monitor(sub, levelKey.NodeID(), 2)
		r.monitor(sub, levelKey.NodeID(), 1, func(c *ua.MonitoredItemCreateRequest) { c.MonitoringMode = ua.MonitoringModeDisabled })
		r.demo.set(71)
		r.demo.set(72)
		r.after(150 * time.Millisecond)
		r.publish()
		r.call(&ua.RepublishRequest{SubscriptionID: sub, RetransmitSequenceNumber: 1})
		r.call(&ua.RepublishRequest{SubscriptionID: sub, RetransmitSequenceNumber: 9})
		r.call(&ua.SetPublishingModeRequest{SubscriptionIDs: []uint32{sub}})
		r.call(&ua.QueryFirstRequest{})
		r.publish()

		s := r.v.sessions.find(r.auth)
		got := r.v.engine.registry.find(sub).diagnose()
		got.MaxNotificationsPerPublish = 0
		expected := ua.SubscriptionDiagnosticsDataType{
			SessionID: s.id, SubscriptionID: sub, PublishingInterval: 100, MaxKeepAliveCount: 10, MaxLifetimeCount: 30, DisableCount: 1,
			RepublishRequestCount: 2, RepublishMessageRequestCount: 2, RepublishMessageCount: 1, PublishRequestCount: 1, LatePublishRequestCount: 1,
			DataChangeNotificationsCount: 2, NotificationsCount: 2, UnacknowledgedMessageCount: 1, NextSequenceNumber: 2,
			MonitoredItemCount: 2, DisabledMonitoredItemCount: 1, MonitoringQueueOverflowCount: 1,
		}
		if *got != expected {
			t.Errorf("%+v, want %+v", *got, expected)
		}
		d := s.diagnose()
		counts := fmt.Sprint(*d.TotalRequestCount, *d.RepublishCount, *d.PublishCount, *d.QueryFirstCount,
			d.CurrentSubscriptionsCount, d.CurrentMonitoredItemsCount, d.CurrentPublishRequestsInQueue, d.ClientLastContactTime.Sub(d.ClientConnectionTime))
		if expected := "{8 2} {2 1} {1 0} {1 1} 1 2 1 150ms"; counts != expected {
			t.Errorf("%s, want %s", counts, expected)
		}
	})
}

func TestItemsReportThatTheyMayNotBeRead(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		r.addDiagnostics()
		sub := r.subscribe().SubscriptionID
		wantNext := func(status ua.StatusCode) {
			t.Helper()
			r.publish()
			sent := r.after(150 * time.Millisecond)
			if len(sent) != 1 {
				t.Fatalf("%d messages", len(sent))
			}
			if got := values(t, sent[0].resp); len(got) != 1 || got[0].Value.Status != status {
				t.Fatalf("%d values, want one of status %v", len(got), status)
			}
		}
		become := func(role Role) {
			r.v.cfg.Authenticate = func(Credentials) (Identity, ua.StatusCode) {
				return Identity{Name: role.String(), Role: role}, ua.StatusOK
			}
			want[*ua.ActivateSessionResponse](t, r.call(&ua.ActivateSessionRequest{}))
		}
		r.monitor(sub, unreadableNode, 1)
		wantNext(ua.StatusBadNotReadable)
		r.monitor(sub, securityNode, 1)
		wantNext(ua.StatusBadUserAccessDenied)
		become(RoleAdministrator)
		wantNext(ua.StatusOK)
		become(RoleOperator)
		wantNext(ua.StatusBadUserAccessDenied)
	})
}

func TestDiagnosticsAreBounded(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		r.addDiagnostics()
		results := want[*ua.ReadResponse](t, r.call(readValues(slices.Repeat([]*ua.NodeID{securityNode}, maxArraysPerRead+1)...))).Results
		if results[maxArraysPerRead-1].Status != ua.StatusBadUserAccessDenied || results[maxArraysPerRead].Status != ua.StatusBadTooManyOperations {
			t.Errorf("the last two: %v, %v", results[maxArraysPerRead-1].Status, results[maxArraysPerRead].Status)
		}
		sub := r.subscribe().SubscriptionID
		for range maxArrayItems {
			if item := r.monitor(sub, securityNode, 10); item.StatusCode != ua.StatusOK || item.RevisedQueueSize != 1 {
				t.Fatalf("%+v", item)
			}
		}
		if item := r.monitor(sub, securityNode, 1); item.StatusCode != ua.StatusBadTooManyMonitoredItems {
			t.Errorf("one more: %v", item.StatusCode)
		}
		r.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
		if item := r.monitor(r.subscribe().SubscriptionID, securityNode, 1); item.StatusCode != ua.StatusOK {
			t.Errorf("after the others have ended: %v", item.StatusCode)
		}
	})
	var record sessionRecord
	for i := range maxDescribedEntries + 1 {
		record.activated(&ua.ActivateSessionRequest{LocaleIDs: slices.Repeat([]string{strings.Repeat("x", 999)}, 99)}, Identity{Name: fmt.Sprint(i)})
	}
	if l := record.login.Load(); len(l.locales) != maxDescribedEntries || len(l.locales[0]) != maxDescribedBytes || len(l.users) != maxDescribedEntries || l.users[0] != "1" {
		t.Errorf("%d locales of %d bytes, and the users %q", len(l.locales), len(l.locales[0]), l.users)
	}
}

func TestReturnDiagnostics(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		ask := func(req ua.Request, asked uint32) ua.Response {
			req.SetHeader(&ua.RequestHeader{ReturnDiagnostics: asked})
			return r.call(req)
		}
		for _, req := range []ua.Request{readValues(), &ua.PublishRequest{}} {
			h := ask(req, 0x03).Header()
			if d := h.ServiceDiagnostics; d == nil || !strings.HasPrefix(h.StringTable[d.SymbolicID], "BadNo") || h.StringTable[d.LocalizedText] != ua.StatusCodes[h.ServiceResult].Text {
				t.Errorf("%T: %+v", req, h)
			}
			if h := ask(req, 0x60).Header(); h.ServiceDiagnostics != nil || h.StringTable != nil {
				t.Errorf("%T, not asked for: %+v", req, h)
			}
		}
		read := want[*ua.ReadResponse](t, ask(readValues(levelKey.NodeID(), unreadableNode), 0x20))
		if d := read.DiagnosticInfos; len(d) != 2 || d[0].EncodingMask != 0 || d[1].Has(ua.DiagnosticInfoLocalizedText) ||
			read.ResponseHeader.StringTable[d[1].SymbolicID] != "BadNodeIdUnknown" {
			t.Errorf("%+v, %q", d, read.ResponseHeader.StringTable)
		}
		if read := want[*ua.ReadResponse](t, ask(readValues(levelKey.NodeID()), 0x3ff)); read.DiagnosticInfos != nil {
			t.Errorf("all is Good: %+v", read.DiagnosticInfos)
		}
	})
	bad := ua.StatusBadTimeout
	for _, resp := range []ua.Response{
		&ua.WriteResponse{Results: []ua.StatusCode{bad}},
		&ua.PublishResponse{Results: []ua.StatusCode{bad}},
		&ua.BrowseResponse{Results: []*ua.BrowseResult{{StatusCode: bad}}},
		&ua.TranslateBrowsePathsToNodeIDsResponse{Results: []*ua.BrowsePathResult{{StatusCode: bad}}},
		&ua.CallResponse{Results: []*ua.CallMethodResult{{StatusCode: bad}}},
		&ua.HistoryReadResponse{Results: []*ua.HistoryReadResult{{StatusCode: bad}}},
		&ua.HistoryUpdateResponse{Results: []*ua.HistoryUpdateResult{{StatusCode: bad}}},
		&ua.CreateMonitoredItemsResponse{Results: []*ua.MonitoredItemCreateResult{{StatusCode: bad}}},
		&ua.ModifyMonitoredItemsResponse{Results: []*ua.MonitoredItemModifyResult{{StatusCode: bad}}},
		&ua.TransferSubscriptionsResponse{Results: []*ua.TransferResult{{StatusCode: bad}}},
	} {
		resp.SetHeader(&ua.ResponseHeader{})
		explain(resp, 0x20)
		if reflect.ValueOf(resp).Elem().FieldByName("DiagnosticInfos").Len() != 1 || resp.Header().StringTable[0] != "BadTimeout" {
			t.Errorf("%T: %+v", resp, resp)
		}
	}
}
