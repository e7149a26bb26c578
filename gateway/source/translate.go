package source

import (
	"context"
	"math"
	"reflect"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// translator changes the namespace indexes of one message. What comes from the source is ours, and
// is changed in place; what goes there is the caller's, and is copied where it may hold an index.
// It may ask the source, so it does not run on the goroutine that reads the connection.
type translator struct {
	ctx      context.Context
	c        *connection
	table    *table
	outgoing bool
	depth    int   // within bodies of custom structures
	err      error // the message can't be used
}

func (c *connection) toSource(ctx context.Context) *translator {
	return &translator{ctx: ctx, c: c, table: c.names.table.Load(), outgoing: true}
}

func (c *connection) toGroup(ctx context.Context) *translator {
	return &translator{ctx: ctx, c: c, table: c.names.table.Load()}
}

// own gives what the translator may change.
func own[T any](t *translator, p *T) *T {
	if t.outgoing {
		return new(*p)
	}
	return p
}

func (t *translator) index(index uint16) uint16 {
	indexes := t.table.toSource
	if !t.outgoing {
		if int(index) >= len(t.table.toGroup) && index != Nowhere {
			t.table = t.c.lookFor(t.ctx, index)
		}
		indexes = t.table.toGroup
	}
	if int(index) >= len(indexes) {
		return Nowhere
	}
	return indexes[index]
}

// request returns a copy, at least of the outermost structure, whose header the session sets.
func (t *translator) request(request ua.Request) ua.Request {
	t.walk(reflect.ValueOf(&request).Elem())
	return request
}

func (t *translator) response(response ua.Response) {
	if read, ok := response.(*ua.ReadResponse); ok {
		for _, v := range read.Results {
			t.dataValue(v)
		}
		return
	}
	t.walk(reflect.ValueOf(response).Elem())
}

func (t *translator) nodeID(n *ua.NodeID) *ua.NodeID {
	if n == nil || n.Namespace() == 0 {
		return n
	}
	n = own(t, n)
	setNamespace(n, t.index(n.Namespace()))
	return n
}

// setNamespace takes the long form where the short ones have no room (Part 6 §5.2.2.9).
func setNamespace(n *ua.NodeID, index uint16) {
	if n.Type() == ua.NodeIDTypeTwoByte || n.Type() == ua.NodeIDTypeFourByte && index > math.MaxUint8 {
		*n = *ua.NewNumericNodeID(index, n.IntID())
		return
	}
	_ = n.SetNamespace(index) // Every index fits now.
}

// expandedNodeID also turns a URI of the source's own into an index, as the group may show that
// namespace under another URI.
func (t *translator) expandedNodeID(e *ua.ExpandedNodeID) *ua.ExpandedNodeID {
	if e == nil || e.NodeID == nil {
		return e
	}
	e = own(t, e)
	if e.NamespaceURI == "" {
		e.NodeID = t.nodeID(e.NodeID)
	} else if i := slices.Index(t.table.uris, e.NamespaceURI); i >= 0 && e.ServerIndex == 0 && !t.outgoing {
		e.NodeID, e.NamespaceURI = ua.NewNodeIDFromExpandedNodeID(e), ""
		setNamespace(e.NodeID, t.index(uint16(i)))
	}
	return e
}

func (t *translator) qualifiedName(q *ua.QualifiedName) *ua.QualifiedName {
	if q == nil || q.NamespaceIndex == 0 {
		return q
	}
	q = own(t, q)
	q.NamespaceIndex = t.index(q.NamespaceIndex)
	return q
}

func (t *translator) extensionObject(e *ua.ExtensionObject) *ua.ExtensionObject {
	if e == nil {
		return nil
	}
	e = own(t, e)
	if t.outgoing {
		e.TypeID = t.expandedNodeID(e.TypeID)
	}
	if raw, ok := e.Value.(wire.Raw); ok {
		e.Value = t.body(e.TypeID, raw)
	} else {
		t.walk(reflect.ValueOf(&e.Value).Elem())
	}
	if !t.outgoing {
		e.TypeID = t.expandedNodeID(e.TypeID)
	}
	return e
}

func (t *translator) dataValue(v *ua.DataValue) *ua.DataValue {
	if v == nil || isPlain(v.Value) {
		return v
	}
	v = own(t, v)
	v.Value = t.variant(v.Value)
	return v
}

// isPlain says whether a Variant can hold no index.
func isPlain(v *ua.Variant) bool { return v == nil || !isIndexed(v.Type()) }

func isIndexed(typ ua.TypeID) bool {
	const indexed = 1<<ua.TypeIDNodeID | 1<<ua.TypeIDExpandedNodeID | 1<<ua.TypeIDQualifiedName |
		1<<ua.TypeIDExtensionObject | 1<<ua.TypeIDDataValue | 1<<ua.TypeIDVariant
	return uint64(indexed)>>typ&1 != 0
}

func (t *translator) variant(v *ua.Variant) *ua.Variant {
	if isPlain(v) {
		return v
	}
	value := v.Value()
	t.walk(reflect.ValueOf(&value).Elem())
	if !t.outgoing {
		return v
	}
	made, err := ua.NewVariant(value)
	if err != nil {
		t.err = ua.StatusBadEncodingError
	}
	return made
}

// walk translates whatever v holds. v can be set.
func (t *translator) walk(v reflect.Value) {
	switch v.Kind() {
	case reflect.Interface:
		if !v.IsNil() {
			held := reflect.New(v.Elem().Type()).Elem()
			held.Set(v.Elem())
			t.walk(held)
			v.Set(held)
		}
	case reflect.Pointer:
		if v.IsNil() || t.builtin(v.Addr().Interface()) {
			return
		}
		if t.outgoing {
			made := reflect.New(v.Type().Elem())
			made.Elem().Set(v.Elem())
			v.Set(made)
		}
		t.walk(v.Elem())
	case reflect.Slice:
		if v.Len() == 0 || !mayHoldIndex(v.Type()) {
			return
		}
		if t.outgoing {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		}
		for i := range v.Len() {
			t.walk(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Field(i); field.CanSet() {
				t.walk(field)
			}
		}
	default:
	}
}

// builtin translates the types that are not walked field by field, and says whether p is of one.
func (t *translator) builtin(p any) bool {
	switch p := p.(type) {
	case **ua.NodeID:
		*p = t.nodeID(*p)
	case **ua.ExpandedNodeID:
		*p = t.expandedNodeID(*p)
	case **ua.QualifiedName:
		*p = t.qualifiedName(*p)
	case **ua.ExtensionObject:
		*p = t.extensionObject(*p)
	case **ua.DataValue:
		*p = t.dataValue(*p)
	case **ua.Variant:
		*p = t.variant(*p)
	case **ua.RequestHeader, **ua.ResponseHeader, **ua.LocalizedText, **ua.DiagnosticInfo:
	default:
		return false
	}
	return true
}

// mayHoldIndex is false for arrays of numbers and strings, which may be long.
func mayHoldIndex(typ reflect.Type) bool {
	for typ.Kind() == reflect.Slice {
		typ = typ.Elem()
	}
	return typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Struct || typ.Kind() == reflect.Interface
}
