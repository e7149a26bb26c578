package fsm

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// How audit records word what was asked for. The words are in the state, so a change of them is a
// new command version. They are taken from fields that are named here, never from a whole message:
// that keeps secrets out.

// maxAuditNames is how many of a change's objects its record names.
const maxAuditNames = 8

// auditSeparator stands between the objects of a record.
const auditSeparator = ", "

// AuditClassOf returns the class of the changes that a method makes.
func AuditClassOf(method string) string {
	switch method {
	case "RegisterInstance", "RemoveInstance":
		return AuditInstances
	case "RegisterDevices", "RemoveDevices", "ReportEdges", "ConfirmDevices", "AnswerAudit", "PlanAbsence", "RequestAudit",
		"PinFile", "CreatePartitions", "ReportMigration":
		return AuditRoutine
	case "SetPlacement", "DeletePartition", "BeginMigration", "CutoverMigration", "CompleteMigration", "AbortMigration":
		return AuditPartitions
	}
	return AuditChanges
}

// auditedCommand words a command. Its method is the name of its message, but for a publish.
func auditedCommand(info *command, body proto.Message, o *logv1.Outcome) (method, object, detail string) {
	method = string(info.field.Message().Name())
	if wrapped, ok := body.(interface{ GetPublish() *logv1.PublishTopology }); ok {
		method, body = "PublishTopology", wrapped.GetPublish()
	}
	object, detail = AuditSubject(body)
	if p, ok := body.(*logv1.PublishTopology); ok && p.GetForceSet() != "" {
		method, object = "RollbackApply", p.GetForceSet()
	}
	if g := o.GetGenerationPublished(); g != nil {
		detail = joined(detail, "as generation "+strconv.FormatUint(g.GetNumber(), 10))
	}
	return method, object, detail
}

// AuditSubject says what a request or the body of a command is about, and what it asks for.
func AuditSubject(m proto.Message) (object, detail string) {
	if change, ok := m.(trustChange); ok {
		return auditedTrust(change)
	}
	return auditedObject(m), auditedDetail(m)
}

func auditedObject(m proto.Message) string {
	switch m := m.(type) {
	case interface{ GetPartition() string }:
		return m.GetPartition()
	case interface{ GetServer() string }:
		return m.GetServer()
	case interface{ GetId() string }:
		return m.GetId()
	case interface{ GetIds() []string }:
		return listed(m.GetIds())
	case interface{ GetAdapter() string }:
		return m.GetAdapter()
	case interface{ GetSet() string }:
		return m.GetSet()
	case interface{ GetOrigin() *quoratev1.Origin }:
		return m.GetOrigin().GetId()
	case interface{ GetPin() *quoratev1.Pin }:
		return m.GetPin().GetPath()
	case interface {
		GetSubject() *quoratev1.AccessSubject
	}:
		return m.GetSubject().GetValue()
	case interface{ GetPath() string }:
		return m.GetPath()
	case interface{ GetExpectedGeneration() uint64 }:
		return "topology"
	case *quoratev1.TransferLeadershipRequest:
		return m.GetTo()
	}
	return ""
}

func auditedDetail(m proto.Message) (detail string) {
	switch m := m.(type) {
	case interface{ GetActive() bool }:
		detail = either(m.GetActive(), "on", "off")
	case interface{ GetEnabled() bool }:
		detail = either(m.GetEnabled(), "enabled", "disabled")
	case interface{ GetForce() bool }:
		detail = either(m.GetForce(), "forced", "")
	case interface{ GetPlacement() string }:
		detail = m.GetPlacement()
	case interface{ GetRaftAddress() string }:
		detail = m.GetRaftAddress()
	case interface {
		GetSubject() *quoratev1.AccessSubject
	}:
		detail = m.GetSubject().GetKind()
	case *logv1.BeginMigration:
		detail = m.GetTo()
	case *logv1.RollbackTopology:
		detail = "to generation " + strconv.FormatUint(m.GetTo(), 10)
	case *logv1.RegisterDevices:
		detail = strconv.Itoa(len(m.GetDevices())) + " devices"
	}
	switch m := m.(type) {
	case interface{ GetReason() string }:
		return joined(detail, m.GetReason())
	case interface{ GetNote() string }:
		return joined(detail, m.GetNote())
	}
	return detail
}

// trustChange is ChangeTrust, as a request or a command.
type trustChange interface {
	GetPutItems() []*quoratev1.TrustItem
	GetRemoveItems() []*quoratev1.TrustItemName
	GetPutLogins() []*quoratev1.Login
	GetRemoveUsers() []string
}

// auditedTrust names users, and certificates by the first digits of their fingerprints.
func auditedTrust(c trustChange) (object, detail string) {
	const digits = 16
	var names, changes []string
	add := func(name, change string) { names, changes = append(names, name), append(changes, change) }
	for _, login := range c.GetPutLogins() {
		add(login.GetName(), "user as "+login.GetRole())
	}
	for _, name := range c.GetRemoveUsers() {
		add(name, "user removed")
	}
	for _, item := range c.GetPutItems() {
		add(itemName(item).GetFingerprint()[:digits], item.GetKind()+" for "+item.GetStore())
	}
	for _, item := range c.GetRemoveItems() {
		add(prefix(item.GetFingerprint(), digits), "removed from "+item.GetStore())
	}
	return listed(names), listed(changes)
}

// listed joins the first few names, and counts the others.
func listed(names []string) string {
	if len(names) <= maxAuditNames {
		return strings.Join(names, auditSeparator)
	}
	return strings.Join(names[:maxAuditNames], auditSeparator) + auditSeparator + strconv.Itoa(len(names)-maxAuditNames) + " more"
}

func joined(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + ": " + b
}

func either(is bool, yes, no string) string {
	if is {
		return yes
	}
	return no
}

// clip shortens a text to so many bytes, and shows that it has.
func clip(text string, limit int) string {
	const more = "…"
	if len(text) <= limit {
		return text
	}
	return prefix(text, limit-len(more)) + more
}

// prefix returns the whole characters in the first bytes of a text.
func prefix(text string, bytes int) string {
	if len(text) <= bytes {
		return text
	}
	for bytes > 0 && !utf8.RuneStart(text[bytes]) {
		bytes--
	}
	return text[:bytes]
}
