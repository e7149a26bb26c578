package server

import (
	"slices"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// auditMarks are selected of other servers' events after what the client selects. They tell audit
// events from others without a where clause, which a server may ignore: by the type, or, as that may
// be one of the server's own, by a field that all audit events have (Part 5 §6.4.3).
var auditMarks = []*ua.SimpleAttributeOperand{
	{TypeDefinitionID: ua.NewNumericNodeID(0, id.BaseEventType), AttributeID: ua.AttributeIDValue, BrowsePath: []*ua.QualifiedName{{Name: "EventType"}}},
	{TypeDefinitionID: ua.NewNumericNodeID(0, id.AuditEventType), AttributeID: ua.AttributeIDValue, BrowsePath: []*ua.QualifiedName{{Name: "ActionTimeStamp"}}},
}

// forwardedFilter returns the filter that another server gets for a client's. What it means is for
// that server to judge.
func (e *engine) forwardedFilter(x *ua.ExtensionObject) (*ua.EventFilter, ua.StatusCode) {
	if isNoFilter(x) {
		return nil, ua.StatusBadEventFilterInvalid
	}
	f, ok := x.Value.(*ua.EventFilter)
	switch {
	case !ok:
		return nil, ua.StatusBadFilterNotAllowed
	case len(f.SelectClauses) == 0:
		return nil, ua.StatusBadEventFilterInvalid
	case len(f.SelectClauses) > e.limits.MaxSelectClauses:
		return nil, ua.StatusBadTooManyOperations
	}
	where, operands := &ua.ContentFilter{}, 0
	if f.WhereClause != nil {
		where = f.WhereClause
	}
	for _, element := range where.Elements {
		if element == nil {
			return nil, ua.StatusBadEventFilterInvalid
		}
		operands += 1 + len(element.FilterOperands)
	}
	if operands > e.limits.MaxWhereOperands {
		return nil, ua.StatusBadTooManyOperations
	}
	return &ua.EventFilter{SelectClauses: slices.Concat(f.SelectClauses, auditMarks), WhereClause: where}, ua.StatusOK
}

// forwardedResult returns what another server has said of a forwarded filter, as it concerns the client.
func forwardedResult(r *ua.EventFilterResult) *ua.ExtensionObject {
	if r == nil {
		return nil
	}
	result := &ua.EventFilterResult{
		SelectClauseResults: r.SelectClauseResults[:max(len(r.SelectClauseResults)-len(auditMarks), 0)],
		WhereClauseResult:   &ua.ContentFilterResult{},
	}
	if r.WhereClauseResult != nil {
		result.WhereClauseResult.ElementResults = r.WhereClauseResult.ElementResults
	}
	return extension(eventFilterResultType, result)
}

// ownSelections returns the filter for the events that this server adds to an item of another
// server's node: those that say that events were lost. An item of values has neither filter.
func (e *engine) ownSelections(forwarded *ua.EventFilter) *eventFilter {
	if forwarded == nil {
		return nil
	}
	f := &eventFilter{selects: make([]selection, len(forwarded.SelectClauses)-len(auditMarks))}
	for i := range f.selects {
		f.selects[i], _ = e.parseSelection(forwarded.SelectClauses[i]) // What is unknown here is null.
	}
	return f
}

// Event queues an event whose fields the other server has selected. One with other fields than were
// asked for can't be told from an audit event, and is dropped.
func (r *remoteItem) Event(fields []*ua.Variant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(fields) != len(r.events.SelectClauses) {
		return
	}
	n := len(fields) - len(auditMarks)
	h := &happening{selected: fields[:n:n], audit: fields[n+1] != nil && fields[n+1].Type() == ua.TypeIDDateTime}
	if fields[n] != nil {
		if typ, ok := fields[n].Value().(*ua.NodeID); ok {
			h.audit = h.audit || r.item.sub.engine.space.IsSubtype(space.KeyOf(typ), auditEventType)
		}
	}
	r.item.bound(weigh(h.selected...))
	r.item.tell(h)
}

// isForeignType reports whether a node that this server lacks may be the type of other servers' events.
func (e *engine) isForeignType(typ space.Key) bool {
	if e.feed == nil || !e.feed.Feeds(serverObject) {
		return false
	}
	_, own := e.space.Node(typ)
	return !own && (typ.Namespace() == 0 || e.isRemote(typ))
}
