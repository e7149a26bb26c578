package gateway

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
)

// What the setting `show` names stands below Objects, or in the folders that `at` names. These are
// nodes of the endpoint's state namespace: ns=2;s=folders/Plant/Line.
const (
	folderIndex  = 2
	folderPrefix = "folders/"
)

// folder returns the path of a folder of `at`, which is empty for Objects, and whether k is one.
func (g *Gateway) folder(k space.Key) (path string, ok bool) {
	if k == objectsKey {
		return "", true
	}
	text, _ := k.Text()
	if path, ok = strings.CutPrefix(text, folderPrefix); !ok || k.Namespace() != folderIndex {
		return "", false
	}
	return path, slices.Contains(g.subfolders(parentOf(path)), path)
}

func parentOf(path string) string { return path[:max(strings.LastIndexByte(path, '/'), 0)] }

// subfolders returns the paths of the folders in a folder, sorted.
func (g *Gateway) subfolders(path string) []string {
	var found []string
	for _, settings := range g.Set().GetSources() {
		for _, shown := range settings.GetShow() {
			for at := shown.GetAt(); at != ""; at = parentOf(at) {
				if parentOf(at) == path {
					found = append(found, at)
				}
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func folderKey(path string) space.Key {
	if path == "" {
		return objectsKey
	}
	return space.StringKey(folderIndex, folderPrefix+path)
}

func folderNode(path string) *space.Node {
	name := ua.QualifiedName{NamespaceIndex: folderIndex, Name: path[strings.LastIndexByte(path, '/')+1:]}
	if path == "" {
		name = ua.QualifiedName{Name: "Objects"}
	}
	return &space.Node{
		Key: folderKey(path), Class: ua.NodeClassObject, BrowseName: name, DisplayName: space.Text(name.Name),
		TypeDefinition: space.NumericKey(0, id.FolderType),
	}
}

func folderReference(path string, forward bool) *ua.ReferenceDescription {
	n := folderNode(path)
	return &ua.ReferenceDescription{
		ReferenceTypeID: space.Organizes.NodeID(), IsForward: forward, NodeID: &ua.ExpandedNodeID{NodeID: n.Key.NodeID()},
		BrowseName: &n.BrowseName, DisplayName: &n.DisplayName, NodeClass: n.Class,
		TypeDefinition: &ua.ExpandedNodeID{NodeID: n.TypeDefinition.NodeID()},
	}
}

// Folders returns the folders of `at` as a part of an address space. It follows the topology.
func (g *Gateway) Folders() space.Source { return folders{g} }

type folders struct{ g *Gateway }

func (f folders) Node(k space.Key) (*space.Node, bool) {
	if path, ok := f.g.folder(k); ok && path != "" {
		return folderNode(path), true
	}
	return nil, false
}

// References gives the parent first, and then the subfolders. A cursor is "/" and the last path.
func (f folders) References(k space.Key, from space.Cursor, most int) (refs []space.Reference, next space.Cursor) {
	path, ok := f.g.folder(k)
	if !ok {
		return nil, ""
	}
	if from == "" && path != "" {
		refs, next = append(refs, space.Reference{Type: space.Organizes, Target: folderKey(parentOf(path))}), "/"
	}
	for _, below := range f.g.subfolders(path) {
		if at := space.Cursor("/" + below); at > from {
			if len(refs) == most {
				return refs, next
			}
			refs, next = append(refs, space.Reference{Type: space.Organizes, Forward: true, Target: folderKey(below)}), at
		}
	}
	return refs, ""
}

// shownAt returns the nodes of a source that stand in a folder. One that it doesn't have is left out.
func (g *Gateway) shownAt(ctx context.Context, l *link, path string, d *ua.BrowseDescription) *ua.BrowseResult {
	result := &ua.BrowseResult{}
	for _, shown := range l.settings.GetShow() {
		if shown.GetAt() != path {
			continue
		}
		node, status := g.locate(ctx, l, shown)
		var r *ua.ReferenceDescription
		if node != nil {
			r, status = l.describe(ctx, node)
		}
		if r != nil && wants(d, id.Organizes, r.NodeClass) {
			result.References = append(result.References, r)
		} else if status != ua.StatusOK && status != ua.StatusBadNodeIDUnknown {
			result.StatusCode = status
		}
	}
	return result
}

// locate returns the node that is meant, or nil and why not.
func (g *Gateway) locate(ctx context.Context, l *link, shown *quoratev1.ShownNode) (*ua.NodeID, ua.StatusCode) {
	if !l.Status().Connected {
		return nil, ua.StatusBadNoCommunication
	}
	if shown.GetNode() != "" {
		node, err := g.nodeID(l, shown.GetNode())
		if err != nil {
			return nil, ua.StatusBadNodeIDUnknown
		}
		return node, ua.StatusOK
	}
	node := objectsKey.NodeID()
	for name := range strings.SplitSeq(shown.GetPath(), "/") {
		below := l.references(ctx, []*ua.BrowseDescription{hierarchy(node)}, browseFresh)[0]
		i := slices.IndexFunc(below.References, func(r *ua.ReferenceDescription) bool {
			return r.BrowseName.Name == name && g.Owns(space.KeyOf(r.NodeID.NodeID))
		})
		if i < 0 {
			return nil, cmp.Or(below.StatusCode, ua.StatusBadNodeIDUnknown)
		}
		node = below.References[i].NodeID.NodeID
	}
	return node, ua.StatusOK
}

// describe returns the reference by which a folder organizes a node, or nil and why not.
func (l *link) describe(ctx context.Context, node *ua.NodeID) (*ua.ReferenceDescription, ua.StatusCode) {
	var attributes []*ua.ReadValueID
	for _, attr := range []ua.AttributeID{ua.AttributeIDNodeClass, ua.AttributeIDBrowseName, ua.AttributeIDDisplayName} {
		attributes = append(attributes, &ua.ReadValueID{NodeID: node, AttributeID: attr, DataEncoding: &ua.QualifiedName{}})
	}
	values := l.Read(ctx, 0, attributes)
	if i := slices.IndexFunc(values, func(dv *ua.DataValue) bool { return dv.Value == nil || isBad(dv.Status) }); i >= 0 {
		return nil, cmp.Or(values[i].Status, ua.StatusBadUnknownResponse)
	}
	class, _ := values[0].Value.Value().(int32)
	name, _ := values[1].Value.Value().(*ua.QualifiedName)
	text, _ := values[2].Value.Value().(*ua.LocalizedText)
	if name == nil || text == nil {
		return nil, ua.StatusBadUnknownResponse
	}
	r := &ua.ReferenceDescription{
		ReferenceTypeID: space.Organizes.NodeID(), IsForward: true, NodeID: &ua.ExpandedNodeID{NodeID: node},
		BrowseName: name, DisplayName: text, NodeClass: ua.NodeClass(class), TypeDefinition: &ua.ExpandedNodeID{NodeID: ua.NewTwoByteNodeID(0)},
	}
	types := l.references(ctx, []*ua.BrowseDescription{{NodeID: node, ReferenceTypeID: space.HasTypeDefinition.NodeID()}}, browseFresh)[0]
	if len(types.References) > 0 {
		r.TypeDefinition = types.References[0].NodeID
	}
	return r, ua.StatusOK
}

// reparent makes the inverse references of shown nodes lead to their folders, in place of their
// parents at the source.
func (g *Gateway) reparent(ctx context.Context, l *link, nodes []*ua.BrowseDescription, results []*ua.BrowseResult) {
	if !slices.ContainsFunc(nodes, func(d *ua.BrowseDescription) bool { return d.BrowseDirection != ua.BrowseDirectionForward }) {
		return
	}
	homes := map[space.Key][]string{}
	for _, shown := range l.settings.GetShow() {
		if node, _ := g.locate(ctx, l, shown); node != nil {
			homes[space.KeyOf(node)] = append(homes[space.KeyOf(node)], shown.GetAt())
		}
	}
	parental := []space.Key{space.Organizes, space.HasComponent, space.HasProperty, space.NumericKey(0, id.HasOrderedComponent)}
	for i, d := range nodes {
		paths := homes[space.KeyOf(d.NodeID)]
		if len(paths) == 0 || d.BrowseDirection == ua.BrowseDirectionForward || isBad(results[i].StatusCode) {
			continue
		}
		var refs []*ua.ReferenceDescription
		if wants(d, id.Organizes, ua.NodeClassObject) {
			for _, path := range paths {
				refs = append(refs, folderReference(path, false))
			}
		}
		for _, r := range results[i].References {
			if r.IsForward || !slices.Contains(parental, space.KeyOf(r.ReferenceTypeID)) {
				refs = append(refs, r)
			}
		}
		results[i] = &ua.BrowseResult{StatusCode: results[i].StatusCode, References: refs}
	}
}
