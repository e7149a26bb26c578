package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
	"quorate/opcua/space"
)

var (
	administrator = Identity{Name: "root", Role: RoleAdministrator}
	operator      = Identity{Name: "ada", Role: RoleOperator}
)

// logIn activates the rig's session as that user.
func (r *rig) logIn(who Identity) {
	r.t.Helper()
	r.v.cfg.Authenticate = func(Credentials) (Identity, ua.StatusCode) { return who, ua.StatusOK }
	want[*ua.ActivateSessionResponse](r.t, r.call(&ua.ActivateSessionRequest{}))
}

// beside returns a rig with another session of the same server.
func (r *rig) beside(who Identity, mode ua.MessageSecurityMode) *rig {
	r.t.Helper()
	other := &rig{t: r.t, demo: r.demo, v: r.v, ch: &fakeChannel{mode: mode}}
	other.auth = other.create(other.ch)
	other.logIn(who)
	return other
}

// auditor returns an administrator's rig that monitors events, with those fields after Message.
func (r *rig) auditor(names ...string) (*rig, uint32) {
	r.t.Helper()
	a := r.beside(administrator, ua.MessageSecurityModeSignAndEncrypt)
	return a, a.listen(names...)
}

func (r *rig) listen(names ...string) uint32 {
	r.t.Helper()
	sub := r.subscribe(func(c *ua.CreateSubscriptionRequest) { c.RequestedLifetimeCount = 10_000 }).SubscriptionID
	var selects []*ua.SimpleAttributeOperand
	for _, name := range names {
		selects = append(selects, field(0, name))
	}
	if res := r.events(sub, 100, nil, selects...); res.StatusCode != ua.StatusOK {
		r.t.Fatal(res.StatusCode)
	}
	return sub
}

// nextEvents returns the values of the fields of the events in the next message.
func (r *rig) nextEvents() (events [][]any) {
	r.t.Helper()
	r.publish()
	for _, m := range r.after(1100 * time.Millisecond) {
		for _, ev := range told(r.t, m.resp) {
			values := []any{ev.EventFields[0].LocalizedText().Text}
			for _, f := range ev.EventFields[1:] {
				values = append(values, f.Value())
			}
			events = append(events, values)
		}
	}
	return events
}

func (r *rig) wantHeard(want ...[]any) {
	r.t.Helper()
	if got := r.nextEvents(); !slices.EqualFunc(got, want, func(g, w []any) bool { return slices.Equal(g[1:], w) }) {
		r.t.Errorf("heard %v, want %v", got, want)
	}
}

func (r *rig) writeTarget(values ...any) {
	req := &ua.WriteRequest{}
	for _, v := range values {
		req.NodesToWrite = append(req.NodesToWrite, &ua.WriteValue{NodeID: targetKey.NodeID(), AttributeID: ua.AttributeIDValue, Value: dataValue(v)})
	}
	r.call(req)
}

func TestOnlyAdministratorsWhoEncryptGetAuditEvents(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		others := []*rig{r, r.beside(operator, ua.MessageSecurityModeSignAndEncrypt), r.beside(administrator, ua.MessageSecurityModeSign)}
		for _, o := range others {
			o.listen("SourceName")
		}
		if r.v.audited() {
			t.Error("events are made, and nobody may have them")
		}
		a, sub := r.auditor("SourceName")
		r.writeTarget(int64(1))
		r.emit(alarmKey, 1, "smoke")
		a.wantHeard([]any{"Attribute/Write"}, []any{"demo"})
		for _, o := range others {
			o.wantHeard([]any{"demo"})
		}
		a.call(&ua.DeleteSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
		if r.v.audited() {
			t.Error("events are made after the last auditor has left")
		}
	})
}

func TestAuditEventsStayBehind(t *testing.T) {
	for name, leave := range map[string]func(a *rig, sub uint32) *rig{
		"another user": func(a *rig, _ uint32) *rig { a.logIn(operator); return a },
		"a transfer to a channel that only signs": func(a *rig, sub uint32) *rig {
			next := a.beside(administrator, ua.MessageSecurityModeSign)
			next.call(&ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{sub}})
			return next
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Limits{}, func(t *testing.T, r *rig) {
				a, sub := r.auditor("SourceName")
				r.writeTarget(int64(1))
				a.wantHeard([]any{"Attribute/Write"})
				again := func() ua.Request { return &ua.RepublishRequest{SubscriptionID: sub, RetransmitSequenceNumber: 1} }
				want[*ua.RepublishResponse](t, a.call(again()))
				r.writeTarget(int64(2))
				r.emit(alarmKey, 1, "smoke")
				next := leave(a, sub)
				r.writeTarget(int64(3))
				wantFault(t, next.call(again()), ua.StatusBadMessageNotAvailable)
				next.wantHeard([]any{"demo"})
			})
		})
	}
}

func TestAuditEventsBeginWithAnAdministrator(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		a := r.beside(operator, ua.MessageSecurityModeSignAndEncrypt)
		a.listen("SourceName")
		a.logIn(administrator)
		a.wantHeard([]any{"Session/ActivateSession"})
	})
}

func TestAuditOfSessions(t *testing.T) {
	inBubble(t, Limits{MinSessionTimeout: time.Second}, func(t *testing.T, r *rig) {
		first, second := r.beside(operator, 0), r.beside(operator, 0)
		sub := first.subscribe().SubscriptionID
		a, _ := r.auditor("SourceName", "Status", "ClientUserId", "RequestHandle")
		second.call(&ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{sub, sub + 100}})
		second.call(&ua.CancelRequest{RequestHandle: 9})
		second.call(&ua.CloseSessionRequest{})
		second.call(&ua.CloseSessionRequest{})
		a.wantHeard(
			[]any{"Session/TransferSubscriptions", true, "ada", nil}, []any{"Session/TransferSubscriptions", false, "ada", nil},
			[]any{"Session/Cancel", true, "ada", uint32(9)},
			[]any{"Session/CloseSession", true, "ada", nil}, []any{"Session/CloseSession", false, "", nil})

		created, lost := []any{"Session/CreateSession", true, "System/CreateSession", nil}, &fakeChannel{}
		r.create(lost)
		r.v.closed(lost)
		r.ask(r.ch, nil, &ua.CreateSessionRequest{RequestedSessionTimeout: 1000})
		r.after(2 * time.Second)
		a.wantHeard(created, []any{"Session/Terminated", true, "", nil}, created, []any{"Session/Timeout", true, "", nil})
	})
}

func TestAuditOfAnotherHostName(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		a, _ := r.auditor("EndpointUrl")
		r.ask(r.ch, nil, &ua.CreateSessionRequest{EndpointURL: "opc.tcp://127.0.0.1:4840"})
		r.ask(r.ch, nil, &ua.CreateSessionRequest{EndpointURL: "opc.tcp://other.invalid"})
		a.wantHeard([]any{nil}, []any{nil}, []any{"opc.tcp://other.invalid"})
	})
}

func TestAuditOfWrites(t *testing.T) {
	inBubble(t, Limits{MaxOperations: 2}, func(t *testing.T, r *rig) {
		ada := r.beside(operator, 0)
		a, _ := r.auditor("Status", "ClientUserId", "NewValue")
		ada.writeTarget(int64(1), strings.Repeat("x", maxAuditedBytes))
		ada.writeTarget(int64(2), int64(3), int64(4))
		r.writeTarget(int64(5))
		a.wantHeard([]any{true, "ada", int64(1)}, []any{false, "ada", ua.StatusBadEncodingLimitsExceeded},
			[]any{false, "ada", int64(2)}, []any{false, "", int64(5)})
	})
}

func TestAuditHasTheRequestHeader(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		a, _ := r.auditor("ClientAuditEntryId", "ActionTimeStamp")
		at := time.Now().Add(-time.Minute)
		r.call(&ua.CancelRequest{RequestHeader: &ua.RequestHeader{AuditEntryID: "order 17", Timestamp: at}})
		a.wantHeard([]any{"order 17", at})
	})
}

func TestAuditOfCalls(t *testing.T) {
	secret, seven := MethodAudit{Secret: []int{0}}, []any{int64(7)}
	for name, x := range map[string]struct {
		how         MethodAudit
		who         Identity
		method      space.Key
		args, shown []any // shown is nil for no event
	}{
		"done":               {MethodAudit{}, operator, doubleKey, seven, seven},
		"refused":            {MethodAudit{}, Identity{}, doubleKey, seven, seven},
		"refused as a whole": {MethodAudit{}, Identity{OnlyRead: true}, doubleKey, seven, seven},
		"read only":          {MethodAudit{ReadOnly: true}, operator, doubleKey, seven, nil},
		"read only, refused": {MethodAudit{ReadOnly: true}, Identity{}, doubleKey, seven, seven},
		"secret":             {secret, operator, doubleKey, seven, []any{nil}},
		"secret, refused":    {secret, Identity{}, doubleKey, seven, []any{}},
		"another type":       {MethodAudit{}, operator, doubleKey, []any{"key"}, []any{}},
		"unknown method":     {MethodAudit{}, operator, space.NumericKey(1, 999), seven, []any{}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Limits{}, func(t *testing.T, r *rig) {
				r.v.cfg.MethodAudits = map[space.Key]MethodAudit{doubleKey: x.how}
				caller := r.beside(x.who, 0)
				a, _ := r.auditor("MethodId", "InputArguments")
				caller.call(&ua.CallRequest{MethodsToCall: []*ua.CallMethodRequest{{
					ObjectID: serverKey.NodeID(), MethodID: x.method.NodeID(), InputArguments: []*ua.Variant{ua.MustVariant(x.args[0])},
				}}})
				got := a.nextEvents()
				if x.shown == nil && len(got) == 0 {
					return
				}
				if len(got) != 1 || x.shown == nil || space.KeyOf(got[0][1].(*ua.NodeID)) != x.method ||
					!slices.EqualFunc(got[0][2].([]*ua.Variant), x.shown, func(v *ua.Variant, w any) bool { return v.Value() == w }) {
					t.Errorf("%v, want the arguments %v", got, x.shown)
				}
			})
		})
	}
}

func TestFloodOfRefusedHandshakesIsSummedUp(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		a, _ := r.auditor("SourceName", "ClientCertificate")
		for range 2 { // Each window has its own.
			for range maxAuditedRefusals + 1000 {
				r.v.auditHandshake(r.ch, channel.Handshake{Status: ua.StatusBadSecurityPolicyRejected, Certificate: make([]byte, maxAuditedBytes+1)})
			}
			r.writeTarget(int64(1))
			r.after(refusalWindow + granularity)
			got := a.nextEvents()
			if len(got) != maxAuditedRefusals+2 || got[maxAuditedRefusals][1] != "Attribute/Write" ||
				!strings.HasPrefix(got[maxAuditedRefusals+1][0].(string), "1000 more ") || len(got[0][2].([]byte)) > 0 {
				t.Fatalf("%d events: %.80v", len(got), got)
			}
		}
	})
}

func TestAuditRefusesOtherTypes(t *testing.T) {
	s := &Server{services: newRig(t, Limits{}).v}
	if err := s.Audit(Audit{Type: space.NumericKey(0, id.BaseEventType)}); err == nil || !strings.Contains(err.Error(), "Audit.Type") {
		t.Error(err)
	}
}
