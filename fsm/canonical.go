package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "quorate/proto/quorate/log/v1"
)

// The canonical encoding gives equal values equal bytes on every member and in every version, which
// protobuf does not promise even in its deterministic mode. Digests and fingerprints are taken over
// it; it is never decoded. It follows from the descriptor of a message:
//
//   - A number is a varint (encoding/binary), zigzag for signed types and enums. A bool is 0 or 1.
//   - A string is its length as a varint, then its bytes.
//   - A list is its length as a varint, then its elements; messages have no first byte there.
//   - A map is a list of its keys and values, in order of the keys, which are strings.
//   - A message is 0 where it is absent, else 1 and its fields in the order of their numbers, absent
//     ones as zero.
//   - An optional number or bool is 0 where it is absent, else 1 and its value.
//   - A oneof is the number of its field, 0 where it is unset, then the field.
//
// canonical_released.go lists the messages that differ from this, such as by fields that they got
// after a release.
//
// Every digest begins with a name and a version of what is digested, so that no bytes mean two
// things.
const (
	domainCommand = "quorate.command/1"
	domainState   = "quorate.state/1"
)

// canonical is a buffer of canonical bytes.
type canonical []byte

func (c *canonical) uint(v uint64) { *c = binary.AppendUvarint(*c, v) }
func (c *canonical) int(v int64)   { *c = binary.AppendVarint(*c, v) }

func (c *canonical) bool(v bool) {
	if v {
		*c = append(*c, 1)
	} else {
		*c = append(*c, 0)
	}
}

func (c *canonical) str(v string) {
	c.uint(uint64(len(v)))
	*c = append(*c, v...)
}

// message appends a message that commands or snapshot records may hold.
func (c *canonical) message(m proto.Message) {
	r := m.ProtoReflect()
	c.encode(layouts[r.Descriptor().FullName()], r, false)
}

// fieldNames are names of the fields of one message.
type fieldNames []protoreflect.Name

// deviation says how the bytes of a message differ from the rules.
type deviation struct {
	// bare messages are never absent, and have no first byte.
	bare bool
	// first are written before the other fields, in this order.
	first fieldNames
	// omitted are not written.
	omitted fieldNames
	// later were added after a release. They follow the others only where one of them is set, and
	// the message then begins with 2 in place of 1. So a message without them keeps its bytes.
	later fieldNames
	// latest are to later what these are to the others, with a 3.
	latest fieldNames
	// marks make the message begin with 2 where they are set, and are not written.
	marks fieldNames
	// trailing follow the others, each only where it is set.
	trailing fieldNames
	// sortedBy is the string field by which a list of these messages is ordered.
	sortedBy protoreflect.Name
}

// layout is the encoding of one type of message.
type layout struct {
	bare                                   bool
	fields, later, latest, marks, trailing []field
	sortedBy                               protoreflect.FieldDescriptor
	// oneof follows the fields; choices are its fields, by index in the message.
	oneof   protoreflect.OneofDescriptor
	choices []field
}

// field is a field of a message, with the layout of the messages that it holds.
type field struct {
	protoreflect.FieldDescriptor
	holds    *layout
	optional bool
}

// layoutTable has the layouts of messages by their names.
type layoutTable map[protoreflect.FullName]*layout

// layouts has those of all that commands and snapshot records may hold.
var layouts = func() layoutTable {
	table := layoutTable{}
	table.add((&logv1.Command{}).ProtoReflect().Descriptor())
	table.add((&logv1.SnapshotRecord{}).ProtoReflect().Descriptor())
	return table
}()

// add makes the layout of a message and of all that it holds. A message that has no canonical form
// is a mistake that ends every program and test at its start.
func (t layoutTable) add(message protoreflect.MessageDescriptor) *layout {
	if l := t[message.FullName()]; l != nil {
		return l
	}
	d := deviations[message.FullName()]
	l := &layout{bare: d.bare, sortedBy: message.Fields().ByName(d.sortedBy), choices: make([]field, message.Fields().Len())}
	t[message.FullName()] = l
	var all []field
	for i := range message.Fields().Len() {
		f := field{FieldDescriptor: message.Fields().Get(i)}
		oneof := f.ContainingOneof()
		if f.optional = f.HasOptionalKeyword(); f.optional {
			oneof = nil
		}
		if f.Kind() == protoreflect.FloatKind || f.Kind() == protoreflect.DoubleKind || oneof != nil && oneof.Index() > 0 ||
			f.IsMap() && (f.MapKey().Kind() != protoreflect.StringKind || f.MapValue().Message() != nil) {
			panic(fmt.Sprintf("fsm: %s has no canonical form: it is a float, in a second oneof, or a map of more than scalars by strings", f.FullName()))
		}
		if f.Message() != nil && !f.IsMap() {
			f.holds = t.add(f.Message())
		}
		if oneof != nil {
			l.oneof, l.choices[i] = oneof, f
		} else {
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(a, b field) int { return cmp.Compare(a.Number(), b.Number()) })
	take := func(names fieldNames) (taken []field) {
		for _, name := range names {
			i := slices.IndexFunc(all, func(f field) bool { return f.Name() == name })
			taken = append(taken, all[i])
			all = slices.Delete(all, i, i+1)
		}
		return taken
	}
	take(d.omitted)
	l.fields, l.later, l.marks, l.trailing = take(d.first), take(d.later), take(d.marks), take(d.trailing)
	l.latest = take(d.latest)
	l.fields = append(l.fields, all...)
	return l
}

func anySet(m protoreflect.Message, fields []field) bool {
	return slices.ContainsFunc(fields, func(f field) bool { return m.Has(f.FieldDescriptor) })
}

func (c *canonical) encode(l *layout, m protoreflect.Message, inList bool) {
	latest := anySet(m, l.latest)
	later := latest || anySet(m, l.later)
	switch {
	case latest:
		*c = append(*c, 3)
	case later || anySet(m, l.marks):
		*c = append(*c, 2)
	case l.bare || inList:
	default:
		if c.bool(m.IsValid()); !m.IsValid() {
			return
		}
	}
	for _, f := range l.fields {
		c.field(f, m)
	}
	if l.oneof != nil {
		if chosen := m.WhichOneof(l.oneof); chosen == nil {
			c.uint(0)
		} else {
			c.uint(uint64(chosen.Number()))
			c.field(l.choices[chosen.Index()], m)
		}
	}
	if later {
		for _, f := range l.later {
			c.field(f, m)
		}
	}
	if latest {
		for _, f := range l.latest {
			c.field(f, m)
		}
	}
	for _, f := range l.trailing {
		if m.Has(f.FieldDescriptor) {
			c.field(f, m)
		}
	}
}

func (c *canonical) field(f field, m protoreflect.Message) {
	switch v := m.Get(f.FieldDescriptor); {
	case f.IsMap():
		var keys []string
		v.Map().Range(func(key protoreflect.MapKey, _ protoreflect.Value) bool {
			keys = append(keys, key.String())
			return true
		})
		slices.Sort(keys)
		c.uint(uint64(len(keys)))
		for _, key := range keys {
			c.str(key)
			c.scalar(f.MapValue().Kind(), v.Map().Get(protoreflect.ValueOfString(key).MapKey()))
		}
	case f.IsList():
		c.list(f, v.List())
	case f.holds != nil:
		c.encode(f.holds, v.Message(), false)
	case f.optional:
		if c.bool(m.Has(f.FieldDescriptor)); m.Has(f.FieldDescriptor) {
			c.scalar(f.Kind(), v)
		}
	default:
		c.scalar(f.Kind(), v)
	}
}

func (c *canonical) list(f field, list protoreflect.List) {
	c.uint(uint64(list.Len()))
	if f.holds == nil {
		for i := range list.Len() {
			c.scalar(f.Kind(), list.Get(i))
		}
		return
	}
	messages := make([]protoreflect.Message, list.Len())
	for i := range messages {
		messages[i] = list.Get(i).Message()
	}
	if key := f.holds.sortedBy; key != nil {
		slices.SortStableFunc(messages, func(a, b protoreflect.Message) int { return cmp.Compare(a.Get(key).String(), b.Get(key).String()) })
	}
	for _, m := range messages {
		c.encode(f.holds, m, true)
	}
}

func (c *canonical) scalar(kind protoreflect.Kind, v protoreflect.Value) {
	switch kind {
	case protoreflect.BoolKind:
		c.bool(v.Bool())
	case protoreflect.StringKind:
		c.str(v.String())
	case protoreflect.BytesKind:
		c.str(string(v.Bytes()))
	case protoreflect.EnumKind:
		c.int(int64(v.Enum()))
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind, protoreflect.Fixed32Kind, protoreflect.Fixed64Kind:
		c.uint(v.Uint())
	default:
		c.int(v.Int())
	}
}
