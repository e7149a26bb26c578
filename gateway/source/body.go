package source

import (
	"encoding/binary"
	"reflect"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// stepsPerByte bounds the work for a body by its length, whatever a definition nests that takes no
// bytes.
const stepsPerByte = 2 * maxNesting

// fixedSizes are the bytes of the built-in types that always have the same number.
var fixedSizes = map[ua.TypeID]int{
	ua.TypeIDBoolean: 1, ua.TypeIDSByte: 1, ua.TypeIDByte: 1, ua.TypeIDInt16: 2, ua.TypeIDUint16: 2, ua.TypeIDInt32: 4, ua.TypeIDUint32: 4,
	ua.TypeIDInt64: 8, ua.TypeIDUint64: 8, ua.TypeIDFloat: 4, ua.TypeIDDouble: 8, ua.TypeIDDateTime: 8, ua.TypeIDGUID: 16, ua.TypeIDStatusCode: 4,
}

// decodedTypes are the built-in types that are left to package wire.
var decodedTypes = map[ua.TypeID]reflect.Type{
	ua.TypeIDNodeID: reflect.TypeFor[ua.NodeID](), ua.TypeIDExpandedNodeID: reflect.TypeFor[ua.ExpandedNodeID](),
	ua.TypeIDQualifiedName: reflect.TypeFor[ua.QualifiedName](), ua.TypeIDLocalizedText: reflect.TypeFor[ua.LocalizedText](),
	ua.TypeIDExtensionObject: reflect.TypeFor[ua.ExtensionObject](), ua.TypeIDDataValue: reflect.TypeFor[ua.DataValue](),
	ua.TypeIDVariant: reflect.TypeFor[ua.Variant](), ua.TypeIDDiagnosticInfo: reflect.TypeFor[ua.DiagnosticInfo](),
}

var bodyLimits = wire.Limits{MaxArrayLength: MaxResponseSize, MaxStringLength: MaxResponseSize, MaxByteStringLength: MaxResponseSize, MaxMemory: 2 * MaxResponseSize}

// body translates that of a custom structure, whose TypeId is given in the source's indexes. A body
// without a definition, or that does not fit it, stays as it is.
func (t *translator) body(encoding *ua.ExpandedNodeID, raw wire.Raw) wire.Raw {
	if encoding == nil || encoding.NodeID == nil || encoding.NodeID.Namespace() == Nowhere || t.err != nil {
		return raw
	}
	l, err := t.c.layoutOf(t.ctx, ua.NewNodeIDFromExpandedNodeID(encoding))
	if t.err = err; l == nil {
		return raw
	}
	return t.rewrite(l, raw)
}

func (t *translator) rewrite(l *layout, raw wire.Raw) wire.Raw {
	r := rewriter{t: t, in: raw, out: make([]byte, 0, len(raw)), steps: stepsPerByte * (len(raw) + 1)}
	if !r.value(l) || len(r.in) > 0 {
		return raw
	}
	return r.out
}

// rewriter copies a body with other indexes, which may take other lengths. Its methods say whether
// the body fits.
type rewriter struct {
	t       *translator
	in, out []byte
	steps   int // that are left
}

func (r *rewriter) copy(n int) bool {
	if n > len(r.in) {
		return false
	}
	r.out, r.in = append(r.out, r.in[:n]...), r.in[n:]
	return true
}

func (r *rewriter) number() (n uint32, ok bool) {
	if !r.copy(4) {
		return 0, false
	}
	return binary.LittleEndian.Uint32(r.out[len(r.out)-4:]), true
}

// length takes that of null as 0.
func (r *rewriter) length() (int, bool) {
	n, ok := r.number()
	return max(int(int32(n)), 0), ok
}

func (r *rewriter) value(l *layout) bool {
	if r.steps--; l == nil || r.steps < 0 || r.t.depth >= maxNesting {
		return false
	}
	r.t.depth++
	defer func() { r.t.depth-- }()
	if l.builtin == ua.TypeIDNull {
		return r.structure(l)
	}
	if size, ok := fixedSizes[l.builtin]; ok {
		return r.copy(size)
	}
	typ, ok := decodedTypes[l.builtin]
	if !ok { // String, ByteString or XmlElement
		n, ok := r.length()
		return ok && r.copy(n)
	}
	v := reflect.New(reflect.PointerTo(typ)).Elem()
	v.Set(reflect.New(typ))
	n, err := wire.DecodePrefix(r.in, v.Interface(), bodyLimits)
	if err != nil {
		return false
	}
	if !isIndexed(l.builtin) {
		return r.copy(n)
	}
	r.t.walk(v)
	r.in = r.in[n:]
	r.out, err = wire.Append(r.out, v.Interface())
	return err == nil
}

// structure goes by Part 6 §5.2.6, with optional fields by §5.2.7, and a union by §5.2.8.
func (r *rewriter) structure(l *layout) bool {
	var head uint32
	if l.union || l.hasMask {
		var ok bool
		if head, ok = r.number(); !ok {
			return false
		}
	}
	if l.union {
		return head == 0 || int64(head) <= int64(len(l.fields)) && r.field(l.fields[head-1])
	}
	for _, f := range l.fields {
		present := true
		if f.optional {
			present, head = head&1 != 0, head>>1
		}
		if present && !r.field(f) {
			return false
		}
	}
	return true
}

func (r *rewriter) field(f field) bool {
	if f.rank < 0 {
		return r.value(f.layout)
	}
	n, ok := r.length()
	if dimensions := n; f.rank > 1 { // They stand before the elements (Part 6 §5.2.5).
		n = min(dimensions, 1)
		for i := 0; i < dimensions && ok; i++ {
			var size int
			size, ok = r.length()
			n = min(n*size, MaxResponseSize)
		}
	}
	if ok && f.layout != nil && fixedSizes[f.layout.builtin] > 0 {
		return r.copy(n * fixedSizes[f.layout.builtin])
	}
	for ; n > 0 && ok; n-- {
		ok = r.value(f.layout)
	}
	return ok
}
