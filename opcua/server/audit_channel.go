package server

import (
	"bytes"
	"crypto/sha1"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
	"quorate/opcua/space"
)

// Audit events of secure channels and certificates (Part 4 §6.5.5).

// maxAuditedRefusals is how many refused handshakes have events of their own within refusalWindow.
// The others are counted, and have one event together: a flood must not push all else out of the
// queues, nor keep the listeners locked.
const (
	maxAuditedRefusals = 20
	refusalWindow      = time.Second
)

// refusals counts the refused handshakes of the present window. Its lock is a leaf.
type refusals struct {
	mu    sync.Mutex
	count int
	timer timer // ends the window
}

var _ channel.Auditor = handler{}

func (h handler) Handshaken(ch *channel.Channel, shake channel.Handshake) {
	h.witnessHandshake(ch, shake)
	if h.audited() {
		h.auditHandshake(ch, shake)
	}
}

// auditHandshake tells of a channel that was opened or refused, and of a renewal that was refused.
func (v *services) auditHandshake(ch secureChannel, h channel.Handshake) {
	refused := h.Status != ua.StatusOK
	if !refused && h.Renewal || refused && !v.countRefusal() {
		return
	}
	r := h.Request
	if r == nil {
		r = &ua.OpenSecureChannelRequest{}
		if h.Renewal {
			r.RequestType = ua.SecurityTokenRequestTypeRenew
		}
	}
	certificate, thumbprint := keptCertificate(h.Certificate)
	a := securityAudit(id.AuditOpenSecureChannelEventType, "SecureChannel/", "OpenSecureChannel", ch, h.Status, map[string]any{
		"SecureChannelId": channelID(ch), "ClientCertificate": certificate, "ClientCertificateThumbprint": thumbprint,
		"RequestType": int32(r.RequestType), "SecurityPolicyUri": h.PolicyURI, "SecurityMode": int32(r.SecurityMode),
		"RequestedLifetime": float64(r.RequestedLifetime),
	})
	a.Header, a.User = r.RequestHeader, "System/OpenSecureChannel"
	if refused {
		a.Action += " (" + clip(h.Reason) + ")"
	}
	if h.Verdict != ua.StatusOK {
		a.Fields["CertificateErrorEventId"] = v.auditCertificate(a, certificate, h.Verdict, "")
	}
	v.audit(a)
}

// countRefusal counts a refused handshake, and reports whether it may have events of its own.
func (v *services) countRefusal() bool {
	v.refusals.mu.Lock()
	v.refusals.count++
	n := v.refusals.count
	v.refusals.mu.Unlock()
	if n == 1 {
		v.engine.schedule.set(&v.refusals.timer, v.engine.schedule.now()+refusalWindow)
	}
	return n <= maxAuditedRefusals
}

// sumRefusals ends a window, and tells how many of its refusals had no events.
func (v *services) sumRefusals(time.Duration) {
	v.refusals.mu.Lock()
	more := v.refusals.count - maxAuditedRefusals
	v.refusals.count = 0
	v.refusals.mu.Unlock()
	if more > 0 && v.audited() {
		v.audit(Audit{
			Type: space.NumericKey(0, id.AuditSecurityEventType), SourceName: "SecureChannel/OpenSecureChannel",
			User: "System/OpenSecureChannel", Status: ua.StatusBadTooManyOperations,
			Action: fmt.Sprintf("%d more OpenSecureChannel requests were refused than have events", more),
		})
	}
}

// auditChannelEnd tells of the end of a channel, whose Status is true if the client asked for it.
func (v *services) auditChannelEnd(ch *channel.Channel) {
	if !v.audited() {
		return
	}
	header, status := ch.Ended()
	a := securityAudit(id.AuditChannelEventType, "SecureChannel/", "CloseSecureChannel", ch, status,
		map[string]any{"SecureChannelId": channelID(ch)})
	a.Header, a.User = header, "System/CloseSecureChannel"
	v.audit(a)
}

// auditCertificate tells what is wrong with the certificate for which an action was refused (Part 5
// §6.4.12 to §6.4.18), and returns the EventId. uri is the one that the certificate should have had.
func (v *services) auditCertificate(refused Audit, certificate []byte, verdict ua.StatusCode, uri string) *ua.Variant {
	typ, fields := uint32(id.AuditCertificateInvalidEventType), map[string]any{"Certificate": certificate, "StatusCodeId": verdict}
	switch verdict {
	case ua.StatusBadCertificateTimeInvalid, ua.StatusBadCertificateIssuerTimeInvalid:
		typ = id.AuditCertificateExpiredEventType
	case ua.StatusBadCertificateUntrusted, ua.StatusBadCertificateChainIncomplete:
		typ = id.AuditCertificateUntrustedEventType
	case ua.StatusBadCertificateRevoked, ua.StatusBadCertificateIssuerRevoked,
		ua.StatusBadCertificateRevocationUnknown, ua.StatusBadCertificateIssuerRevocationUnknown:
		typ = id.AuditCertificateRevokedEventType
	case ua.StatusBadCertificateUseNotAllowed, ua.StatusBadCertificateIssuerUseNotAllowed:
		typ = id.AuditCertificateMismatchEventType
	case ua.StatusBadCertificateURIInvalid:
		typ, fields["InvalidUri"], fields["InvalidHostname"] = id.AuditCertificateDataMismatchEventType, clip(uri), ""
	}
	refused.Type, refused.SourceName = space.NumericKey(0, typ), "Security/Certificate"
	refused.Status, refused.Fields = verdict, variants(fields)
	return v.audit(refused)
}

// securityAudit begins an event of a subtype of AuditSecurityEventType, whose SourceName is that of
// a service set and of a service or cause.
func securityAudit(typ uint32, set, service string, ch secureChannel, status ua.StatusCode, fields map[string]any) Audit {
	fields["StatusCodeId"] = status
	return Audit{
		Type: space.NumericKey(0, typ), SourceName: set + service, Status: status,
		Action: fmt.Sprintf("%s from %s", service, ch.RemoteAddr()), Fields: variants(fields),
	}
}

func channelID(ch secureChannel) string { return strconv.FormatUint(uint64(ch.ID()), 10) }

// keptCertificate returns a copy of the leaf of a chain, or of the bytes if they are no chain, and
// its thumbprint (Part 6 §6.2.2). What is too long has only the thumbprint.
func keptCertificate(chain []byte) (certificate []byte, thumbprint string) {
	if len(chain) == 0 {
		return nil, ""
	}
	if leaf := leafOf(chain); leaf != nil {
		chain = leaf
	}
	if len(chain) <= maxAuditedBytes {
		certificate = bytes.Clone(chain)
	}
	return certificate, fmt.Sprintf("%X", sha1.Sum(chain))
}
