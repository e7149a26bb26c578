package source

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
)

const (
	// maxTypes bounds the data types, and the encodings, that are learnt at one connection.
	maxTypes = 10_000
	// maxNesting bounds how deep structures lie within each other, and chains of supertypes.
	maxNesting = 50
)

// layout is how a data type is encoded (Part 6 §5.2.6 to §5.2.8). Nil is one that is not known.
type layout struct {
	builtin   ua.TypeID // TypeIDNull for a structure
	union     bool
	hasMask   bool // of its optional fields
	fields    []field
	structure bool // also an abstract one, which is encoded as an ExtensionObject
}

type field struct {
	layout   *layout
	rank     int32
	optional bool
}

// layouts are those that were read at one connection, by the source's NodeIds.
type layouts struct {
	encodings sync.Map      // string → *layout, nil where there is nothing to translate
	reading   chan struct{} // the lock of the rest
	count     int           // of encodings
	types     map[string]*layout
}

// layoutOf gives the layout of bodies with that TypeId, or nil if they are to pass as they are.
func (c *connection) layoutOf(ctx context.Context, encoding *ua.NodeID) (*layout, error) {
	l, key := &c.layouts, encoding.String()
	if known, ok := l.encodings.Load(key); ok {
		return known.(*layout), nil
	}
	ctx, cancel := context.WithTimeout(ctx, max(c.cfg.Timeout, minConnectTime))
	defer cancel()
	select {
	case l.reading <- struct{}{}:
		defer func() { <-l.reading }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if known, ok := l.encodings.Load(key); ok {
		return known.(*layout), nil
	}
	r := typeReader{ctx: ctx, c: c}
	dataType, exists := r.parent(encoding, id.HasEncoding)
	found := r.dataType(dataType, 0)
	if r.err != nil {
		clear(l.types) // Some are half read.
		return nil, r.err
	}
	if found != nil && (found.builtin != ua.TypeIDNull || !found.holdsIndex(map[*layout]bool{})) {
		found = nil
	}
	// What clients make up must not take the room of what the source has.
	if l.count < maxTypes && (exists || l.count < maxTypes/2) {
		l.count++
		l.encodings.Store(key, found)
	}
	return found, nil
}

func (l *layout) holdsIndex(seen map[*layout]bool) bool {
	if l == nil || seen[l] {
		return false
	}
	seen[l] = true
	return isIndexed(l.builtin) || slices.ContainsFunc(l.fields, func(f field) bool { return f.layout.holdsIndex(seen) })
}

// typeReader reads the definitions that one encoding needs.
type typeReader struct {
	ctx context.Context
	c   *connection
	err error // the source has not answered; that it refuses is no error
}

func (r *typeReader) answered(err error) bool {
	if errors.Is(err, ua.StatusBadNoCommunication) || errors.Is(err, ua.StatusBadTimeout) || err != nil && r.ctx.Err() != nil {
		r.err = err
	}
	return err == nil
}

// parent follows an inverse reference, and says also whether the node exists.
func (r *typeReader) parent(node *ua.NodeID, referenceType uint32) (parent *ua.NodeID, exists bool) {
	response, err := exchange[*ua.BrowseResponse](r.ctx, r.c, &ua.BrowseRequest{NodesToBrowse: []*ua.BrowseDescription{{
		NodeID: node, BrowseDirection: ua.BrowseDirectionInverse, ReferenceTypeID: ua.NewNumericNodeID(0, referenceType),
	}}})
	if !r.answered(err) || len(response.Results) != 1 || isBad(response.Results[0].StatusCode) {
		return nil, false
	}
	if references := response.Results[0].References; len(references) > 0 {
		parent = ua.NewNodeIDFromExpandedNodeID(references[0].NodeID)
	}
	return parent, true
}

func (r *typeReader) dataType(node *ua.NodeID, depth int) *layout {
	if node == nil || depth > maxNesting || r.err != nil {
		return nil
	}
	if n := node.IntID(); node.Namespace() == 0 && n > 0 && n <= id.Enumeration {
		return builtinLayout(n)
	}
	types, key := r.c.layouts.types, node.String()
	if l, ok := types[key]; ok || len(types) >= maxTypes {
		return l
	}
	types[key] = nil
	definition, abstract := r.definition(node)
	if definition == nil {
		supertype, _ := r.parent(node, id.HasSubtype)
		if l := r.dataType(supertype, depth+1); l != nil && !l.structure {
			types[key] = l
		} else if l != nil && abstract {
			types[key] = builtinLayout(id.Structure)
		}
	} else if abstract {
		types[key] = builtinLayout(id.Structure)
	} else {
		l := &layout{structure: true}
		types[key] = l // A field may be of this very type.
		r.fill(l, definition, depth)
	}
	return types[key]
}

// builtinLayout is that of the data types 1 to 29 (Part 6 §5.1.2).
func builtinLayout(n uint32) *layout {
	switch n {
	case id.Number, id.Integer, id.UInteger:
		return &layout{builtin: ua.TypeIDVariant}
	case id.Enumeration:
		return &layout{builtin: ua.TypeIDInt32}
	}
	return &layout{builtin: ua.TypeID(n), structure: n == id.Structure}
}

func (r *typeReader) definition(node *ua.NodeID) (definition *ua.StructureDefinition, abstract bool) {
	attribute := func(a ua.AttributeID) any {
		response, err := exchange[*ua.ReadResponse](r.ctx, r.c, &ua.ReadRequest{
			TimestampsToReturn: ua.TimestampsToReturnNeither, NodesToRead: []*ua.ReadValueID{{NodeID: node, AttributeID: a}},
		})
		if !r.answered(err) || len(response.Results) != 1 {
			return nil
		}
		return valueOf(response.Results[0])
	}
	if e, ok := attribute(ua.AttributeIDDataTypeDefinition).(*ua.ExtensionObject); ok {
		definition, _ = e.Value.(*ua.StructureDefinition)
	}
	abstract, _ = attribute(ua.AttributeIDIsAbstract).(bool)
	return definition, abstract
}

// fill goes by a definition, in which IsOptional means "or a subtype" for the last two kinds of
// structures (Part 3 §8.51).
func (r *typeReader) fill(l *layout, d *ua.StructureDefinition, depth int) {
	subtyped := d.StructureType == ua.StructureTypeStructureWithSubtypedValues || d.StructureType == ua.StructureTypeUnionWithSubtypedValues
	l.union = d.StructureType == ua.StructureTypeUnion || d.StructureType == ua.StructureTypeUnionWithSubtypedValues
	l.hasMask = d.StructureType == ua.StructureTypeStructureWithOptionalFields
	for _, f := range d.Fields {
		of := r.dataType(f.DataType, depth+1)
		if subtyped && f.IsOptional && of != nil {
			if of.structure {
				of = builtinLayout(id.Structure)
			} else {
				of = builtinLayout(id.BaseDataType)
			}
		}
		l.fields = append(l.fields, field{layout: of, rank: f.ValueRank, optional: l.hasMask && f.IsOptional})
	}
}
