package server

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
	"quorate/opcua/wire"
)

// Audit events (Part 4 §6.5, Part 5 §6.4.3): how they are emitted, and who gets them.

// Severities of audit events.
const (
	severityDone    = 100
	severityRefused = 500
)

// maxAuditedBytes bounds what an event keeps of a certificate, a NodeId, a value, or all arguments
// of a call: anybody can cause events, and they wait in queues.
const maxAuditedBytes = 4 << 10

var auditEventType = space.NumericKey(0, id.AuditEventType)

// Audit is an action that administrators are told of.
type Audit struct {
	// Type is AuditEventType or a subtype of it.
	Type space.Key
	// Source is the node that was acted on; the null key is the Server object. SourceName is as the
	// type words it, such as "Attribute/Write".
	Source     space.Key
	SourceName string
	// Header is that of the request, for ActionTimeStamp and ClientAuditEntryId. It may be nil.
	Header *ua.RequestHeader
	// User is the ClientUserId, empty for an anonymous user.
	User string
	// Status is the outcome. The Message is Action, such as "Write from 10.0.0.7:50312", and that.
	Status ua.StatusCode
	Action string
	// Fields are what the type has beyond AuditEventType, by their names in namespace 0.
	Fields map[string]*ua.Variant
}

// Audited says whether anybody gets audit events. It costs one atomic load; ask before making one.
func (s *Server) Audited() bool { return s.services.audited() }

// Audit queues an audit event for those who may have it. It waits for no client.
func (s *Server) Audit(a Audit) error {
	if !s.services.space.IsSubtype(a.Type, auditEventType) {
		return fmt.Errorf("server: Audit.Type: %s is no subtype of AuditEventType", a.Type)
	}
	if s.Audited() {
		s.services.audit(a)
	}
	return nil
}

func (v *services) audited() bool { return v.engine.listeners.audited.Load() }

// audit emits an event, and returns its EventId.
func (v *services) audit(a Audit) *ua.Variant {
	at, entry := time.Time{}, ""
	if a.Header != nil {
		at, entry = a.Header.Timestamp, clip(a.Header.AuditEntryID)
	}
	if at.IsZero() {
		at = v.engine.wall()
	}
	ev := Event{
		Type: a.Type, Source: a.Source, SourceName: a.SourceName, Severity: severityDone,
		Message: a.Action + ": " + wire.StatusName(a.Status),
		Fields:  make(map[ua.QualifiedName]*ua.Variant, len(a.Fields)+5),
	}
	if isBad(a.Status) {
		ev.Severity = severityRefused
	}
	if ev.Source.IsNull() {
		ev.Source = serverObject
	}
	all := variants(map[string]any{
		"ActionTimeStamp": at, "Status": !isBad(a.Status), "ServerId": v.cfg.ApplicationURI,
		"ClientAuditEntryId": entry, "ClientUserId": a.User,
	})
	maps.Copy(all, a.Fields)
	for name, value := range all {
		ev.Fields[ua.QualifiedName{Name: name}] = value
	}
	h := v.engine.happen(ev)
	h.audit = true
	v.engine.listeners.mu.Lock()
	defer v.engine.listeners.mu.Unlock()
	v.engine.handOut(h)
	return h.fields[ua.QualifiedName{Name: "EventId"}]
}

func variants(values map[string]any) map[string]*ua.Variant {
	fields := make(map[string]*ua.Variant, len(values))
	for name, value := range values {
		fields[name] = ua.MustVariant(value)
	}
	return fields
}

// kept returns a copy of a value that a client sent, and takes its size from room. In place of one
// for which there is none it returns a status.
func kept(value *ua.Variant, room *int) *ua.Variant {
	if value == nil {
		return nullVariant
	}
	b, err := wire.Append(nil, value)
	if len(b) > *room {
		return ua.MustVariant(ua.StatusBadEncodingLimitsExceeded)
	}
	own := new(ua.Variant)
	if err != nil || wire.Decode(b, own, wire.DefaultLimits) != nil {
		return ua.MustVariant(ua.StatusBadEncodingError)
	}
	*room -= len(b)
	return own
}

// keptNode returns the key of a NodeId that a client sent, or the null key if it is too long.
func keptNode(node *ua.NodeID) space.Key {
	if node == nil || len(node.StringID()) > maxAuditedBytes {
		return space.Key{}
	}
	return space.KeyOf(node)
}

// mayAudit reports whether a session gets audit events, which tell of other users and their values.
func (s *session) mayAudit() bool {
	return s.mode == ua.MessageSecurityModeSignAndEncrypt && s.role() >= RoleAdministrator
}

// entitle puts an item among the auditors or takes it out, as it listens and as its owner may. The
// listeners are locked.
func (l *listeners) entitle(it *item) {
	if _, listens := l.items[it]; listens && it.sub.owner.Load().session.mayAudit() {
		l.auditors[it] = struct{}{}
	} else {
		delete(l.auditors, it)
	}
	l.audited.Store(len(l.auditors) > 0)
}

// followAuditor lets the items hear of audit events if the owner, who is locked, may. If not, those
// that are queued are dropped, and so are the messages with events that Republish would repeat.
func (s *subscription) followAuditor() {
	l := &s.engine.listeners
	for _, it := range s.items {
		if it.hears {
			l.mu.Lock()
			l.entitle(it)
			l.mu.Unlock()
		}
	}
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	if !s.toldAudit || s.owner.Load().session.mayAudit() {
		return
	}
	s.toldAudit = false
	for _, it := range s.items {
		it.happenings.list = slices.DeleteFunc(it.happenings.list, func(h *happening) bool { return h.audit })
	}
	s.prune()
	s.sent = slices.DeleteFunc(s.sent, func(m *ua.NotificationMessage) bool {
		return slices.ContainsFunc(m.NotificationData, func(x *ua.ExtensionObject) bool { return x.TypeID == eventListType })
	})
}
