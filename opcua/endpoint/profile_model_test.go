package endpoint

import (
	"maps"
	"slices"
	"testing"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// surveyed is an endpoint, and all nodes that its administrator finds from Root.
type surveyed struct {
	*profiled
	nodes map[space.Key]*surveyedNode
}

type surveyedNode struct {
	references []*ua.ReferenceDescription
	attributes map[ua.AttributeID]*ua.DataValue
}

// mandatoryAttributes are those of Part 3 §5.9, by class. All classes have those of Unspecified.
var mandatoryAttributes = map[ua.NodeClass][]ua.AttributeID{
	ua.NodeClassUnspecified: {ua.AttributeIDNodeID, ua.AttributeIDNodeClass, ua.AttributeIDBrowseName, ua.AttributeIDDisplayName},
	ua.NodeClassObject:      {ua.AttributeIDEventNotifier},
	ua.NodeClassVariable: {
		ua.AttributeIDDataType, ua.AttributeIDValueRank, ua.AttributeIDAccessLevel, ua.AttributeIDUserAccessLevel, ua.AttributeIDHistorizing,
	},
	ua.NodeClassMethod:        {ua.AttributeIDExecutable, ua.AttributeIDUserExecutable},
	ua.NodeClassObjectType:    {ua.AttributeIDIsAbstract},
	ua.NodeClassVariableType:  {ua.AttributeIDIsAbstract, ua.AttributeIDDataType, ua.AttributeIDValueRank},
	ua.NodeClassReferenceType: {ua.AttributeIDIsAbstract, ua.AttributeIDSymmetric},
	ua.NodeClassDataType:      {ua.AttributeIDIsAbstract},
	ua.NodeClassView:          {ua.AttributeIDEventNotifier, ua.AttributeIDContainsNoLoops},
}

func survey(t *testing.T) *surveyed {
	s := &surveyed{profiled: serveProfiled(t), nodes: map[space.Key]*surveyedNode{standard(id.RootFolder): {}}}
	classes := map[space.Key]ua.NodeClass{standard(id.RootFolder): ua.NodeClassObject}
	for queue := []space.Key{standard(id.RootFolder)}; len(queue) > 0; queue = queue[1:] {
		k := queue[0]
		n := s.nodes[k]
		var err error
		if n.references, err = s.ada.Node(k.NodeID()).References(within(t), id.References, ua.BrowseDirectionBoth, ua.NodeClassAll, true); err != nil {
			t.Fatal(k, err)
		}
		for _, r := range n.references {
			if to := targetOf(r); s.nodes[to] == nil {
				s.nodes[to], classes[to] = &surveyedNode{}, r.NodeClass
				queue = append(queue, to)
			}
		}
		wanted := slices.Concat(mandatoryAttributes[ua.NodeClassUnspecified], mandatoryAttributes[classes[k]])
		if classes[k] == ua.NodeClassVariable {
			wanted = append(wanted, ua.AttributeIDValue, ua.AttributeIDAccessLevelEx)
		}
		n.attributes = readAttributes(t, s.ada, k, wanted)
	}
	return s
}

func readAttributes(t *testing.T, c *gopcua.Client, k space.Key, wanted []ua.AttributeID) map[ua.AttributeID]*ua.DataValue {
	read := &ua.ReadRequest{TimestampsToReturn: ua.TimestampsToReturnNeither}
	for _, a := range wanted {
		read.NodesToRead = append(read.NodesToRead, &ua.ReadValueID{NodeID: k.NodeID(), AttributeID: a, DataEncoding: &ua.QualifiedName{}})
	}
	attributes := map[ua.AttributeID]*ua.DataValue{}
	for i, v := range answerTo[*ua.ReadResponse](t, c, read).Results {
		attributes[wanted[i]] = v
	}
	return attributes
}

func targetOf(r *ua.ReferenceDescription) space.Key { return space.KeyOf(r.NodeID.NodeID) }

// surveyedAs gives an attribute, or the zero value if the node or the attribute is not there.
func surveyedAs[T any](n *surveyedNode, a ua.AttributeID) (v T) {
	if n != nil && n.attributes[a] != nil && n.attributes[a].Value != nil {
		v, _ = n.attributes[a].Value.Value().(T)
	}
	return v
}

func (s *surveyed) class(k space.Key) ua.NodeClass {
	return ua.NodeClass(surveyedAs[int32](s.nodes[k], ua.AttributeIDNodeClass))
}

// related gives the targets of the references of exactly one type.
func (s *surveyed) related(k space.Key, by uint32, forward bool) (targets []space.Key) {
	if n := s.nodes[k]; n != nil {
		for _, r := range n.references {
			if r.IsForward == forward && space.KeyOf(r.ReferenceTypeID) == standard(by) {
				targets = append(targets, targetOf(r))
			}
		}
	}
	return targets
}

// ancestry is a type and its supertypes, the root last.
func (s *surveyed) ancestry(k space.Key) []space.Key {
	if above := s.related(k, id.HasSubtype, false); len(above) == 1 {
		return append([]space.Key{k}, s.ancestry(above[0])...)
	}
	return []space.Key{k}
}

// children gives the targets of the hierarchical references but HasSubtype, by their browse names.
func (s *surveyed) children(k space.Key) map[ua.QualifiedName]space.Key {
	children := map[ua.QualifiedName]space.Key{}
	for _, r := range s.nodes[k].references {
		by := s.ancestry(space.KeyOf(r.ReferenceTypeID))
		if r.IsForward && slices.Contains(by, standard(id.HierarchicalReferences)) && by[0] != standard(id.HasSubtype) {
			children[*r.BrowseName] = targetOf(r)
		}
	}
	return children
}

func checkAttributes(t *testing.T, s *surveyed) {
	for k, n := range s.nodes {
		for _, a := range slices.Concat(mandatoryAttributes[ua.NodeClassUnspecified], mandatoryAttributes[s.class(k)]) {
			if v := n.attributes[a]; v == nil || v.Status != ua.StatusOK || surveyedAs[any](n, a) == nil {
				t.Errorf("%v of %s is %+v", a, k, v)
			}
		}
		if s.class(k) == ua.NodeClassVariable && n.attributes[ua.AttributeIDValue].Status == ua.StatusBadAttributeIDInvalid {
			t.Errorf("%s has no Value", k)
		}
	}
}

func checkReferences(t *testing.T, s *surveyed) {
	type edge struct {
		from, by, to space.Key
		forward      bool
	}
	edges := map[edge]bool{}
	for k, n := range s.nodes {
		for _, r := range n.references {
			to := targetOf(r)
			e := edge{k, space.KeyOf(r.ReferenceTypeID), to, r.IsForward}
			if edges[e] {
				t.Errorf("%s has the reference %s to %s twice", k, e.by, to)
			}
			edges[e] = true
			name := surveyedAs[*ua.QualifiedName](s.nodes[to], ua.AttributeIDBrowseName)
			if name == nil || *name != *r.BrowseName || s.class(to) != r.NodeClass {
				t.Errorf("%s refers to %s as %v %v, which is %v %v", k, to, r.NodeClass, r.BrowseName, s.class(to), name)
			}
		}
	}
	for e := range edges {
		hierarchical := slices.Contains(s.ancestry(e.by), standard(id.HierarchicalReferences))
		// Files share their methods, which do not list them; Part 3 lets a reference be one-way.
		if hierarchical && s.class(e.to) != ua.NodeClassMethod && !edges[edge{e.to, e.by, e.from, !e.forward}] {
			t.Errorf("the reference %s of %s is not seen from %s", e.by, e.from, e.to)
		}
	}
}

func checkAccessLevels(t *testing.T, s *surveyed) {
	const nonatomic, fullArrayOnly = 3 << 8, 1 << 10 // Part 3 §8.58
	var arrays []*ua.WriteValue
	for k, n := range s.nodes {
		if s.class(k) != ua.NodeClassVariable {
			continue
		}
		level, ok := surveyedAs[any](n, ua.AttributeIDAccessLevelEx).(uint32)
		if !ok || byte(level) != surveyedAs[byte](n, ua.AttributeIDAccessLevel) || level&nonatomic != 0 {
			t.Errorf("AccessLevelEx of %s is %+v", k, n.attributes[ua.AttributeIDAccessLevelEx])
		}
		if surveyedAs[int32](n, ua.AttributeIDValueRank) == space.RankOneDimension {
			part := &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant([]int32{1})}
			arrays = append(arrays, &ua.WriteValue{NodeID: k.NodeID(), AttributeID: ua.AttributeIDValue, IndexRange: "0", Value: part})
		}
	}
	if len(arrays) == 0 {
		t.Fatal("no arrays were found")
	}
	for some := range slices.Chunk(arrays, 100) {
		for i, status := range answerTo[*ua.WriteResponse](t, s.ada, &ua.WriteRequest{NodesToWrite: some}).Results {
			level := surveyedAs[uint32](s.nodes[space.KeyOf(some[i].NodeID)], ua.AttributeIDAccessLevelEx)
			if (level&fullArrayOnly != 0) != (status == ua.StatusBadWriteNotSupported) {
				t.Errorf("%s has AccessLevelEx %#x, and a Write of a part is %v", some[i].NodeID, level, status)
			}
		}
	}
}

func checkCoreStructure(t *testing.T, s *surveyed) {
	for path, want := range map[string]uint32{
		"Views": id.ViewsFolder, "Types.ObjectTypes.BaseObjectType": id.BaseObjectType,
		"Types.VariableTypes.BaseVariableType": id.BaseVariableType, "Types.DataTypes.BaseDataType": id.BaseDataType,
		"Types.ReferenceTypes.References": id.References, "Objects.Server.ServerArray": id.Server_ServerArray,
		"Objects.Server.NamespaceArray": id.Server_NamespaceArray, "Objects.Server.ServiceLevel": id.Server_ServiceLevel,
		"Objects.Server.ServerStatus.State": id.Server_ServerStatus_State, "Objects.Server.Auditing": id.Server_Auditing,
		"Objects.Server.VendorServerInfo": id.Server_VendorServerInfo, "Objects.Server.ServerRedundancy": id.Server_ServerRedundancy,
		"Objects.Server.ServerCapabilities.OperationLimits": id.Server_ServerCapabilities_OperationLimits,
	} {
		got, err := s.ada.Node(standard(id.RootFolder).NodeID()).TranslateBrowsePathInNamespaceToNodeID(within(t), 0, path)
		if err != nil || space.KeyOf(got) != standard(want) {
			t.Errorf("%s leads to %v, %v", path, got, err)
		}
	}
}

func checkTypeSystem(t *testing.T, s *surveyed) {
	derives := func(user, typ space.Key, root uint32) {
		if all := s.ancestry(typ); s.nodes[typ] == nil || all[len(all)-1] != standard(root) {
			t.Errorf("%s uses the type %s, whose ancestry is %v", user, typ, all)
		}
	}
	roots := map[ua.NodeClass]uint32{ua.NodeClassObject: id.BaseObjectType, ua.NodeClassVariable: id.BaseVariableType}
	for k, n := range s.nodes {
		for _, r := range n.references {
			derives(k, space.KeyOf(r.ReferenceTypeID), id.References)
		}
		if dataType := surveyedAs[*ua.NodeID](n, ua.AttributeIDDataType); dataType != nil {
			derives(k, space.KeyOf(dataType), id.BaseDataType)
		}
		if root, typed := roots[s.class(k)]; typed {
			types := s.related(k, id.HasTypeDefinition, true)
			if len(types) != 1 {
				t.Fatalf("%s has the type definitions %v", k, types)
			}
			derives(k, types[0], root)
		}
	}
	instances := map[space.Key]bool{}
	for queue := []space.Key{standard(id.ObjectsFolder)}; len(queue) > 0; queue = queue[1:] {
		if k := queue[0]; !instances[k] {
			instances[k] = true
			s.checkInstance(t, k)
			queue = slices.AppendSeq(queue, maps.Values(s.children(k)))
		}
	}
	for _, path := range []string{"servers/m1/Role", "devices/d-1", "partitions/p-1", "origins/plant"} {
		if !instances[stateKey(path)] {
			t.Errorf("%s was not reached", path)
		}
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(instances)), func(k space.Key) bool {
		return k.Namespace() == stateIndex && slices.Contains(s.related(k, id.HasTypeDefinition, true), standard(id.FileType))
	}) {
		t.Error("no file was reached")
	}
}

// checkInstance compares a node with its type (Part 3 §6.4), and its value with its data type.
func (s *surveyed) checkInstance(t *testing.T, k space.Key) {
	n, has := s.nodes[k], s.children(k)
	for _, own := range s.related(k, id.HasTypeDefinition, true) {
		if surveyedAs[bool](s.nodes[own], ua.AttributeIDIsAbstract) {
			t.Errorf("%s is of the abstract type %s", k, own)
		}
		for _, typ := range s.ancestry(own) {
			for name, declared := range s.children(typ) {
				mandatory := slices.Contains(s.related(declared, id.HasModellingRule, true), standard(id.ModellingRule_Mandatory))
				if mandatory && s.class(has[name]) != s.class(declared) {
					t.Errorf("%s lacks %s, which is mandatory in %s", k, name.Name, typ)
				}
			}
		}
	}
	if v := n.attributes[ua.AttributeIDValue]; v != nil && v.Value != nil && v.Value.Type() != ua.TypeIDNull {
		dataType, rank := space.KeyOf(surveyedAs[*ua.NodeID](n, ua.AttributeIDDataType)), surveyedAs[int32](n, ua.AttributeIDValueRank)
		if !s.endpoint.space.Fits(v.Value, dataType, rank) {
			t.Errorf("%s is of the type %s and the rank %d, and has the value %#v", k, dataType, rank, v.Value.Value())
		}
	}
}
