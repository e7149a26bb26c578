package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"strings"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/wire"
	quoratev1 "quorate/proto/quorate/v1"
)

// A record shows the first maxAuditedElements of an array, and maxAuditedText bytes of any text.
const (
	maxAuditedElements = 16
	maxAuditedText     = 256
)

// valuesBefore reads what the writes of an order are about to replace, if they are audited.
func valuesBefore(ctx context.Context, l *link, o *order) []*ua.DataValue {
	if !o.link.settings.GetAuditWrites() || len(o.writes) == 0 {
		return nil
	}
	nodes := make([]*ua.ReadValueID, len(o.writes))
	for i, w := range o.writes {
		nodes[i] = &ua.ReadValueID{NodeID: w.NodeID, AttributeID: w.AttributeID, IndexRange: w.IndexRange}
	}
	ctx, cancel := context.WithTimeout(ctx, l.settings.GetWriteTime().AsDuration())
	defer cancel()
	return l.Read(ctx, 0, nodes)
}

// audit records each operation of an order, in the form of the records of changes by gRPC. before
// may be nil.
func (w *Writes) audit(o *order, before []*ua.DataValue, done results) {
	if !o.link.settings.GetAuditWrites() {
		return
	}
	for i, r := range done {
		level, outcome := slog.LevelInfo, "accepted"
		switch status := r.StatusCode; {
		case fateIsOpen(status):
			level, outcome = slog.LevelWarn, "unknown"
		case status == statusNoRight || status == ua.StatusBadNoCommunication || status == ua.StatusBadOperationAbandoned:
			level, outcome = slog.LevelWarn, "failed"
		case status&ua.StatusBad != 0:
			level, outcome = slog.LevelWarn, "refused"
		}
		record := []any{
			"outcome", outcome, "actor", o.by.Name, "role", o.by.Role.String(), "from", o.by.Address, "through", o.through,
			"source", o.link.settings.GetId(), "result", wire.StatusName(r.StatusCode),
		}
		entry := &quoratev1.AuditRecord{
			Actor:  &quoratev1.Actor{Name: o.by.Name, Role: o.by.Role.String(), Address: o.by.Address},
			Member: o.through, Result: outcome,
		}
		if r.StatusCode != ua.StatusOK {
			entry.Reason = wire.StatusName(r.StatusCode)
		}
		if len(o.calls) > 0 {
			m := o.calls[i]
			// Arguments may be secrets, which are not to be replicated.
			entry.Method, entry.Object, entry.Detail = server.DeedCall, m.ObjectID.String(), m.MethodID.String()
			record = append(record, "method", "Call", "node", auditedText(m.ObjectID.String()), "called", auditedText(m.MethodID.String()),
				"arguments", auditedValue(m.InputArguments))
		} else {
			v := o.writes[i]
			value := auditedValue(v.Value)
			entry.Method, entry.Object, entry.Detail = server.DeedWrite, v.NodeID.String(), value
			record = append(record, "method", "Write", "node", auditedText(entry.Object), "new", value)
			if before != nil {
				old := auditedValue(before[i])
				record, entry.Detail = append(record, "old", old), value+", was "+old
			}
			if v.AttributeID != ua.AttributeIDValue || v.IndexRange != "" {
				record = append(record, "attribute", uint32(v.AttributeID), "range", auditedText(v.IndexRange))
			}
		}
		w.cfg.Audit.Log(context.Background(), level, "change", record...)
		if o.by.Role >= server.RoleOperator { // The endpoint tells of the others, for all sources.
			w.cfg.Trail(entry)
		}
	}
}

func auditedText(text string) string {
	if len(text) <= maxAuditedText {
		return text
	}
	return strings.ToValidUTF8(text[:maxAuditedText], "") + "…"
}

// auditedValue is a value for people, at a cost that doesn't grow with the length of an array.
func auditedValue(value any) string {
	v := reflect.ValueOf(value)
	if value == nil || v.Kind() == reflect.Pointer && v.IsNil() {
		return "null"
	}
	switch x := value.(type) {
	case *ua.DataValue:
		if x.Status&ua.StatusBad != 0 {
			return wire.StatusName(x.Status)
		}
		return auditedValue(x.Value)
	case *ua.Variant:
		return auditedValue(x.Value())
	case *ua.ExtensionObject:
		return auditedValue(x.Value)
	case string:
		return fmt.Sprintf("%q", auditedText(x))
	}
	if v.Kind() != reflect.Slice {
		return auditedText(fmt.Sprintf("%+v", value))
	}
	var parts []string
	for i := range min(v.Len(), maxAuditedElements) {
		parts = append(parts, auditedValue(v.Index(i).Interface()))
	}
	if v.Len() > maxAuditedElements {
		parts = append(parts, fmt.Sprintf("… (%d)", v.Len()))
	}
	return auditedText("[" + strings.Join(parts, " ") + "]")
}
