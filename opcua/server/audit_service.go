package server

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/appcert"
	"quorate/opcua/space"
)

// Audit events of sessions, writes and calls (Part 4 §6.5.6 to §6.5.10).

// MethodAudit is how the calls of a method are audited. With the zero value each has an event with
// all arguments.
type MethodAudit struct {
	// ReadOnly says that the method changes nothing: only calls that fail have events.
	ReadOnly bool
	// Secret are the places, from 0, of the input arguments that are null in events. A call that
	// fails shows none of its arguments, since the secret may be in the wrong place.
	Secret []int
}

// Why a session ends, as its event's SourceName says it (Part 4 §6.5.6).
const (
	endClosed     = "CloseSession"
	endTimeout    = "Timeout"
	endTerminated = "Terminated"
)

// auditRequest tells of a request that is about to be answered. s and resp may be nil.
func (v *services) auditRequest(ch secureChannel, s *session, req ua.Request, resp ua.Response, status ua.StatusCode) {
	switch r := req.(type) {
	case *ua.CreateSessionRequest:
		created, _ := resp.(*ua.CreateSessionResponse)
		v.auditCreate(ch, r, created, status)
	case *ua.ActivateSessionRequest:
		v.auditActivate(ch, r, status)
	case *ua.CloseSessionRequest:
		if status != ua.StatusOK { // Else the end of the session is the event.
			v.audit(sessionAudit(id.AuditSessionEventType, endClosed, ch, s, r.RequestHeader, status, map[string]any{}))
		}
	case *ua.CancelRequest:
		v.audit(sessionAudit(id.AuditCancelEventType, "Cancel", ch, s, r.RequestHeader, status, map[string]any{"RequestHandle": r.RequestHandle}))
	}
	if s == nil {
		return // Who has no session can't have an event for each of thousands of operations.
	}
	switch r := req.(type) {
	case *ua.TransferSubscriptionsRequest:
		done, _ := resp.(*ua.TransferSubscriptionsResponse)
		for i, sub := range operationsOf(r.SubscriptionIDs, done != nil) {
			if done != nil {
				status = done.Results[i].StatusCode
			}
			a := sessionAudit(id.AuditSessionEventType, "TransferSubscriptions", ch, s, r.RequestHeader, status, map[string]any{})
			a.Source, a.Action = space.KeyOf(s.id), fmt.Sprintf("%s, subscription %d", a.Action, sub)
			v.audit(a)
		}
	case *ua.WriteRequest:
		done, _ := resp.(*ua.WriteResponse)
		for i, w := range operationsOf(r.NodesToWrite, done != nil) {
			if done != nil {
				status = done.Results[i]
			}
			v.auditWrite(ch, s, r.RequestHeader, w, status)
		}
	case *ua.CallRequest:
		done, _ := resp.(*ua.CallResponse)
		for i, m := range operationsOf(r.MethodsToCall, done != nil) {
			if done != nil {
				status = done.Results[i].StatusCode
			}
			v.auditCall(ch, s, r.RequestHeader, m, status)
		}
	}
}

// operationsOf returns the operations that have events: of a request that was refused as a whole,
// and may have any number of them, the first.
func operationsOf[T any](all []T, served bool) []T {
	if served {
		return all
	}
	return all[:min(len(all), 1)]
}

// sessionAudit begins an event of a subtype of AuditSessionEventType. s may be nil.
func sessionAudit(typ uint32, service string, ch secureChannel, s *session, h *ua.RequestHeader, status ua.StatusCode, fields map[string]any) Audit {
	user := ""
	fields["SessionId"] = ua.NewTwoByteNodeID(0)
	if s != nil {
		fields["SessionId"], user = s.id, s.clientUserID()
	}
	a := securityAudit(typ, "Session/", service, ch, status, fields)
	a.Header, a.User = h, user
	return a
}

// clientUserID is the user's name, or the subject of his certificate (Part 5 §6.4.3).
func (s *session) clientUserID() string {
	if b := s.bound.Load(); b != nil {
		return cmp.Or(b.subject, b.identity.Name)
	}
	return ""
}

// subjectOf returns the subject of the certificate that a user shows, if he shows one.
func subjectOf(token *ua.ExtensionObject) string {
	if token == nil {
		return ""
	}
	t, ok := token.Value.(*ua.X509IdentityToken)
	if !ok {
		return ""
	}
	chain, err := appcert.ParseChain(t.CertificateData)
	if err != nil {
		return ""
	}
	return clip(chain[0].Subject.String())
}

// auditEnd tells of a session that was taken out of the table. h may be nil.
func (v *services) auditEnd(s *session, cause string, h *ua.RequestHeader) {
	if v.audited() {
		v.audit(sessionAudit(id.AuditSessionEventType, cause, s.channel(), s, h, ua.StatusOK, map[string]any{}))
	}
}

func (v *services) auditCreate(ch secureChannel, r *ua.CreateSessionRequest, created *ua.CreateSessionResponse, status ua.StatusCode) {
	certificate, thumbprint := keptCertificate(r.ClientCertificate)
	a := sessionAudit(id.AuditCreateSessionEventType, "CreateSession", ch, nil, r.RequestHeader, status, map[string]any{
		"SecureChannelId": channelID(ch), "ClientCertificate": certificate, "ClientCertificateThumbprint": thumbprint,
		"RevisedSessionTimeout": 0.0,
	})
	a.User = "System/CreateSession"
	if created != nil {
		a.Fields["SessionId"] = ua.MustVariant(created.SessionID)
		a.Fields["RevisedSessionTimeout"] = ua.MustVariant(created.RevisedSessionTimeout)
	}
	if status == ua.StatusBadCertificateURIInvalid || status == ua.StatusBadCertificateInvalid {
		v.auditCertificate(a, certificate, status, applicationOf(r))
	}
	v.audit(a)
	if host := v.hostOf(r.EndpointURL); created != nil && host != "" && !v.isCalled(ch, host) {
		a.Type, a.Action = space.NumericKey(0, id.AuditURLMismatchEventType), a.Action+", by a host name that is not the server's"
		a.Fields["EndpointUrl"] = ua.MustVariant(clip(r.EndpointURL))
		v.audit(a)
	}
}

// auditActivate tells of a login. Its user is the one who was asked for, also if he was refused.
func (v *services) auditActivate(ch secureChannel, r *ua.ActivateSessionRequest, status ua.StatusCode) {
	token, user := keptToken(r.UserIdentityToken)
	s := v.sessions.find(r.RequestHeader.AuthenticationToken)
	a := sessionAudit(id.AuditActivateSessionEventType, "ActivateSession", ch, s, r.RequestHeader, status, map[string]any{
		"SecureChannelId": channelID(ch), "UserIdentityToken": token,
		"ClientSoftwareCertificates": []*ua.ExtensionObject{}, // Reserved by Part 4 §5.7.3.2, and not looked at.
	})
	a.User = user
	v.audit(a)
}

// keptToken returns a user token without its secret, and whom it names.
func keptToken(x *ua.ExtensionObject) (token *ua.ExtensionObject, user string) {
	var given any
	if x != nil {
		given = x.Value
	}
	switch t := given.(type) {
	case *ua.AnonymousIdentityToken:
		return ua.NewExtensionObject(&ua.AnonymousIdentityToken{PolicyID: clip(t.PolicyID)}), ""
	case *ua.UserNameIdentityToken:
		user = clip(t.UserName)
		return ua.NewExtensionObject(&ua.UserNameIdentityToken{PolicyID: clip(t.PolicyID), UserName: user}), user
	case *ua.X509IdentityToken:
		certificate, _ := keptCertificate(leafOf(t.CertificateData)) // What is no certificate may be a key.
		return ua.NewExtensionObject(&ua.X509IdentityToken{PolicyID: clip(t.PolicyID), CertificateData: certificate}), subjectOf(x)
	case *ua.IssuedIdentityToken:
		return ua.NewExtensionObject(&ua.IssuedIdentityToken{PolicyID: clip(t.PolicyID)}), ""
	}
	return ua.NewExtensionObject(nil), ""
}

// auditWrite tells of one write. OldValue is null, as Part 5 §6.4.25 allows: what a read before the
// write gives need not be what the write replaces.
func (v *services) auditWrite(ch secureChannel, s *session, h *ua.RequestHeader, w *ua.WriteValue, status ua.StatusCode) {
	fields := variants(map[string]any{"AttributeId": uint32(w.AttributeID), "IndexRange": clip(w.IndexRange)})
	fields["OldValue"], fields["NewValue"] = nullVariant, nullVariant
	if room := maxAuditedBytes; w.Value != nil {
		fields["NewValue"] = kept(w.Value.Value, &room)
	}
	v.audit(Audit{
		Type: space.NumericKey(0, id.AuditWriteUpdateEventType), Source: keptNode(w.NodeID), SourceName: "Attribute/Write",
		Header: h, User: s.clientUserID(), Status: status, Action: fmt.Sprintf("Write from %s", ch.RemoteAddr()), Fields: fields,
	})
}

// auditCall tells of one call (Part 5 §6.4.27). Arguments that don't fit the method are left out:
// they may have been meant for one that takes a secret.
func (v *services) auditCall(ch secureChannel, s *session, h *ua.RequestHeader, m *ua.CallMethodRequest, status ua.StatusCode) {
	what := keptNode(m.MethodID)
	how := v.cfg.MethodAudits[what]
	if !isBad(status) && (how.ReadOnly || what == getMonitoredItems || what == resendData) {
		return
	}
	args := []*ua.Variant{}
	if fit, _ := v.checkArguments(what, m.InputArguments); fit == ua.StatusOK && (len(how.Secret) == 0 || !isBad(status)) {
		room := maxAuditedBytes
		for i, arg := range m.InputArguments {
			if slices.Contains(how.Secret, i) {
				arg = nil
			}
			args = append(args, kept(arg, &room))
		}
	}
	v.audit(Audit{
		Type: space.NumericKey(0, id.AuditUpdateMethodEventType), Source: keptNode(m.ObjectID), SourceName: "Attribute/Call",
		Header: h, User: s.clientUserID(), Status: status, Action: fmt.Sprintf("Call from %s", ch.RemoteAddr()),
		Fields: variants(map[string]any{"MethodId": what.NodeID(), "InputArguments": args}),
	})
}
