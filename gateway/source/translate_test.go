package source

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/opcua/wire"
)

func encoded(t testing.TB, values ...any) (b []byte) {
	t.Helper()
	for _, v := range values {
		var err error
		if b, err = wire.Append(b, v); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

// offline has the line at index 2, and asks no source.
func offline() *connection {
	c := &connection{}
	c.names.table.Store(newTable([]string{space.NamespaceUA, "urn:plc", lineURI}, []uint16{1, 2}, []uint16{ownIndex, line}))
	c.names.inVain.Store(new(time.Now().Add(time.Hour)))
	return c
}

// everywhere has an index in each kind of place.
func everywhere(index uint16) []*ua.Variant {
	node := func() *ua.NodeID { return ua.NewStringNodeID(index, "n") }
	name := func() *ua.QualifiedName { return &ua.QualifiedName{NamespaceIndex: index, Name: "q"} }
	var all []*ua.Variant
	for _, v := range []any{
		node(), name(), 1.5, []string{"ns=2;i=1"}, ua.NewNumericNodeID(0, 85), ua.NewGUIDNodeID(index, "72962B91-FA75-4AE6-8D28-B404DC7DAF63"),
		[][]*ua.NodeID{{node(), node()}, {node(), node()}}, []*ua.ExpandedNodeID{{NodeID: node()}}, []*ua.Variant{ua.MustVariant(name())},
		&ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(node())},
		[]*ua.ExtensionObject{
			ua.NewExtensionObject(&ua.Argument{DataType: node()}),
			ua.NewExtensionObject(&ua.StructureDefinition{DefaultEncodingID: node(), Fields: []*ua.StructureField{{DataType: node()}}}),
			ua.NewExtensionObject(&ua.EventFilter{
				SelectClauses: []*ua.SimpleAttributeOperand{{TypeDefinitionID: node(), BrowsePath: []*ua.QualifiedName{name()}}},
				WhereClause: &ua.ContentFilter{Elements: []*ua.ContentFilterElement{{
					FilterOperands: []*ua.ExtensionObject{ua.NewExtensionObject(&ua.LiteralOperand{Value: ua.MustVariant(node())})},
				}}},
			}),
		},
	} {
		all = append(all, ua.MustVariant(v))
	}
	return all
}

func TestEachIndexOfAMessageIsTranslated(t *testing.T) {
	request := func(index uint16) *ua.CallRequest {
		return &ua.CallRequest{MethodsToCall: []*ua.CallMethodRequest{{ObjectID: ua.NewNumericNodeID(index, 1), InputArguments: everywhere(index)}}}
	}
	for from, to := range map[uint16]uint16{line: 2, ownIndex: 1, 2: Nowhere, 1000: Nowhere} {
		given := request(from)
		if sent := offline().toSource(t.Context()).request(given); !bytes.Equal(encoded(t, sent), encoded(t, request(to))) {
			t.Errorf("a request with index %d does not have %d everywhere", from, to)
		}
		if !bytes.Equal(encoded(t, given), encoded(t, request(from))) {
			t.Error("the caller's request is modified")
		}
	}
	response := func(index uint16) *ua.CallResponse {
		return &ua.CallResponse{Results: []*ua.CallMethodResult{{OutputArguments: everywhere(index)}}}
	}
	for from, to := range map[uint16]uint16{2: line, ownIndex: Nowhere} {
		got := response(from)
		if offline().toGroup(t.Context()).response(got); !bytes.Equal(encoded(t, got), encoded(t, response(to))) {
			t.Errorf("a response with index %d does not have %d everywhere", from, to)
		}
	}
	byURI := offline().toGroup(t.Context()).expandedNodeID(ua.NewExpandedNodeID(ua.NewTwoByteNodeID(7), "urn:plc", 0))
	if want := (&ua.ExpandedNodeID{NodeID: ua.NewNumericNodeID(ownIndex, 7)}); !bytes.Equal(encoded(t, byURI), encoded(t, want)) {
		t.Errorf("named by the source's URI: %+v", byURI)
	}
}

func TestAPlainValueCostsNothing(t *testing.T) {
	in, v := offline().toGroup(t.Context()), &ua.DataValue{Value: ua.MustVariant(make([]float64, 1000))}
	if n := testing.AllocsPerRun(10, func() { in.dataValue(v) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// defineTypes gives a source the structure Order, and counts how often its definition is read.
func defineTypes(p *plc, reads *atomic.Int64) {
	own := func(name string) space.Key { return p.key(lineURI, name) }
	standard := func(n uint32) space.Key { return space.NumericKey(0, n) }
	of := func(k space.Key, rank int32, optional bool) *ua.StructureField {
		return &ua.StructureField{DataType: k.NodeID(), ValueRank: rank, IsOptional: optional}
	}
	p.edit(func(e *space.Edit) {
		put := func(k space.Key, class ua.NodeClass, definition func() any) {
			n := &space.Node{Key: k, Class: class, BrowseName: ua.QualifiedName{Name: k.String()}, DisplayName: space.Text(k.String()), DataTypeDefinition: definition}
			if class == ua.NodeClassObject {
				n.TypeDefinition = standard(id.DataTypeEncodingType)
			}
			e.Put(n)
		}
		structure := func(name string, kind ua.StructureType, fields ...*ua.StructureField) {
			put(own(name), ua.NodeClassDataType, func() any {
				reads.Add(1)
				return &ua.StructureDefinition{StructureType: kind, Fields: fields}
			})
			put(own(name+".Binary"), ua.NodeClassObject, nil)
			e.Link(own(name), standard(id.HasEncoding), own(name+".Binary"))
		}
		put(standard(id.HasEncoding), ua.NodeClassReferenceType, nil)
		put(standard(id.HasSubtype), ua.NodeClassReferenceType, nil)
		put(standard(id.Enumeration), ua.NodeClassDataType, nil)
		put(own("Colour"), ua.NodeClassDataType, func() any { return &ua.EnumDefinition{} })
		e.Link(standard(id.Enumeration), standard(id.HasSubtype), own("Colour"))
		structure("Target", ua.StructureTypeUnion, of(standard(id.String), -1, false), of(standard(id.QualifiedName), -1, false))
		structure("Any", ua.StructureTypeStructureWithSubtypedValues, of(own("Target"), -1, true))
		structure("Order", ua.StructureTypeStructureWithOptionalFields,
			of(own("Colour"), -1, false), of(standard(id.Double), -1, true), of(standard(id.LocalizedText), -1, false), of(own("Target"), 1, false),
			of(standard(id.Int16), 2, false), of(standard(id.BaseDataType), -1, false), of(own("Any"), -1, true), of(own("Order"), 1, false))
	})
}

func custom(index uint16, encoding string, body []byte) *ua.ExtensionObject {
	return &ua.ExtensionObject{TypeID: &ua.ExpandedNodeID{NodeID: ua.NewStringNodeID(index, encoding)}, EncodingMask: ua.ExtensionObjectBinary, Value: wire.Raw(body)}
}

// order is the body of an Order, with that many further ones within each other.
func order(t testing.TB, index uint16, within int) []byte {
	target := encoded(t, uint32(2), &ua.QualifiedName{NamespaceIndex: index, Name: "q"})
	b := encoded(t, uint32(0b10), int32(3), ua.NewLocalizedText("text"), int32(3), uint32(0), uint32(1), "plain")
	b = append(append(b, target...), encoded(t, []int32{1, 2}, int16(5), int16(6), ua.MustVariant(ua.NewStringNodeID(index, "n")), custom(index, "Target.Binary", target))...)
	if within == 0 {
		return append(b, encoded(t, int32(-1))...)
	}
	return append(append(b, encoded(t, int32(1))...), order(t, index, within-1)...)
}

func TestBodiesOfCustomStructuresAreTranslatedByTheirDefinitions(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	var reads atomic.Int64
	defineTypes(p, &reads)
	s := connected(t, patient, p.url())
	for name, c := range map[string]struct {
		encoding       string
		source, theirs []byte
	}{
		"by its definition":  {"Order.Binary", order(t, 2, 2), order(t, line, 2)},
		"without one":        {"Unknown.Binary", order(t, 2, 0), order(t, 2, 0)},
		"longer than it":     {"Order.Binary", append(order(t, 2, 0), 0), append(order(t, 2, 0), 0)},
		"shorter than it":    {"Order.Binary", order(t, 2, 0)[:50], order(t, 2, 0)[:50]},
		"no such field":      {"Target.Binary", encoded(t, uint32(3)), encoded(t, uint32(3))},
		"nested beyond need": {"Order.Binary", order(t, 2, maxNesting), order(t, 2, maxNesting)},
	} {
		atSource, inGroup := custom(2, c.encoding, c.source), custom(line, c.encoding, c.theirs)
		p.set(p.key(lineURI, "Value"), atSource)
		if got := read(t, s, line, "Value"); !bytes.Equal(encoded(t, got), encoded(t, inGroup)) {
			t.Errorf("%s, read: %+v", name, got)
		}
		if got := s.current.Load().toSource(t.Context()).extensionObject(inGroup); !bytes.Equal(encoded(t, got), encoded(t, atSource)) {
			t.Errorf("%s, written: %+v", name, got)
		}
	}
	if reads.Load() != 3 {
		t.Errorf("three definitions were read %d times", reads.Load())
	}
}

func TestNoBodyPassesUntranslatedForWantOfAnAnswer(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	defineTypes(p, new(atomic.Int64))
	c := connected(t, patient, p.url()).current.Load()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	given := custom(line, "Order.Binary", order(t, line, 0))
	out := c.toSource(ended)
	if out.extensionObject(given); out.err == nil {
		t.Error("it passes")
	}
	if got := c.toSource(t.Context()).extensionObject(given); !bytes.Equal(got.Value.(wire.Raw), order(t, 2, 0)) {
		t.Error("the failure is remembered")
	}
}

func TestTypesThatClientsMakeUpAreNotAllKept(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	defineTypes(p, new(atomic.Int64))
	c := connected(t, patient, p.url()).current.Load()
	c.layouts.count = maxTypes/2 - 1
	for i, name := range []string{"Kept", "Not", "Order.Binary"} {
		if _, err := c.layoutOf(t.Context(), ua.NewStringNodeID(2, name)); err != nil {
			t.Fatal(err)
		}
		if _, kept := c.layouts.encodings.Load(fmt.Sprint("ns=2;s=", name)); kept != (i != 1) {
			t.Errorf("%s: kept is %v", name, kept)
		}
	}
}

func FuzzBody(f *testing.F) {
	target := &layout{union: true, fields: []field{{layout: builtinLayout(id.NodeID), rank: 2}, {layout: &layout{}, rank: 1}, {rank: -1}}}
	whole := &layout{hasMask: true, fields: []field{{layout: target, rank: 1, optional: true}}}
	for n := range uint32(id.Enumeration) {
		whole.fields = append(whole.fields, field{layout: builtinLayout(n + 1), rank: int32(n%3) - 1, optional: true})
	}
	whole.fields = append(whole.fields, field{layout: whole, rank: -1, optional: true})
	f.Add(encoded(f, uint32(1), int32(1), uint32(1), []int32{1, 1}, ua.NewFourByteNodeID(2, 1)))
	f.Add(encoded(f, uint32(1), int32(1), uint32(2), int32(1<<31-1))) // Elements that take no bytes.
	f.Fuzz(func(t *testing.T, body []byte) {
		in := offline().toGroup(t.Context())
		in.err = context.Canceled // There is no source to ask for further types.
		given := bytes.Clone(body)
		if in.rewrite(whole, body); !bytes.Equal(body, given) || in.depth != 0 {
			t.Errorf("the body is modified, or the depth is %d", in.depth)
		}
	})
}
