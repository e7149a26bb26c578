package gateway

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
	"quorate/opcua/space"
)

// extendTimeout is how long a Browse of one of our nodes waits for the sources that add to it. It
// is then Uncertain, and a later one has what came meanwhile.
const extendTimeout = 2 * time.Second

var (
	objectsKey = space.NumericKey(0, id.ObjectsFolder)

	// typeFolders are the objects of namespace 0 that hold types and their dictionaries.
	typeFolders = []uint32{
		id.TypesFolder, id.ObjectTypesFolder, id.VariableTypesFolder, id.DataTypesFolder, id.ReferenceTypesFolder,
		id.EventTypesFolder, id.InterfaceTypes, id.OPCBinarySchema_TypeSystem, id.XMLSchema_TypeSystem,
	}
)

const typeClasses = ua.NodeClassObjectType | ua.NodeClassVariableType | ua.NodeClassDataType | ua.NodeClassReferenceType

func isTypeFolder(k space.Key) bool {
	n, numeric := k.Numeric()
	return numeric && k.Namespace() == 0 && slices.Contains(typeFolders, n)
}

// Extends reports whether sources may add references that fit a description to a node of the
// endpoint's own: to Objects, the folders of `at`, the type folders, and the types of namespace 0.
func (g *Gateway) Extends(own *space.Space, d *ua.BrowseDescription) bool {
	if len(g.links()) == 0 || d.BrowseDirection == ua.BrowseDirectionInverse {
		return false
	}
	k := space.KeyOf(d.NodeID)
	if _, isFolder := g.folder(k); isFolder || isTypeFolder(k) {
		return true
	}
	n, ok := own.Node(k)
	return ok && k.Namespace() == 0 && n.Class&typeClasses != 0 && wants(d, id.HasSubtype, n.Class)
}

// wants reports whether a description takes in Organizes or HasSubtype, to a node of some class.
func wants(d *ua.BrowseDescription, reference uint32, class ua.NodeClass) bool {
	k := space.KeyOf(d.ReferenceTypeID)
	is := func(n uint32) bool { return k == space.NumericKey(0, n) }
	above := is(id.References) || is(id.HierarchicalReferences) || is(id.HasChild) && reference == id.HasSubtype
	return (k.IsNull() || is(reference) || d.IncludeSubtypes && above) && (d.NodeClassMask == 0 || d.NodeClassMask&uint32(class) != 0)
}

// Browse returns all references of sources' nodes, with all their fields, and for nodes that it
// Extends those that the sources add. They must not be modified. If continued, it is for a later
// page, and an older answer is preferred to a different one.
func (g *Gateway) Browse(ctx context.Context, nodes []*ua.BrowseDescription, continued bool) []*ua.BrowseResult {
	age := browseFresh
	if continued {
		age = browseKept
	}
	return scatter(g, nodes, func(d *ua.BrowseDescription) *ua.NodeID { return d.NodeID }, func(l *link, nodes []*ua.BrowseDescription) []*ua.BrowseResult {
		if l == nil {
			return g.extend(ctx, nodes, age)
		}
		results := l.references(ctx, nodes, age)
		if len(l.settings.GetShow()) > 0 {
			g.reparent(ctx, l, nodes, results)
		}
		return results
	})
}

// Children returns the nodes of the plant below a node, for a tag browser. Below nil or Objects are
// what the sources show, and the folders of `at`. The status is Uncertain if some may be missing.
func (g *Gateway) Children(ctx context.Context, node *ua.NodeID) ([]*ua.ReferenceDescription, ua.StatusCode) {
	if node == nil {
		node = objectsKey.NodeID()
	}
	var children []*ua.ReferenceDescription
	if path, ok := g.folder(space.KeyOf(node)); ok {
		for _, below := range g.subfolders(path) {
			children = append(children, folderReference(below, true))
		}
	} else if !g.Owns(space.KeyOf(node)) {
		return nil, ua.StatusBadNodeIDUnknown
	}
	result := g.Browse(ctx, []*ua.BrowseDescription{hierarchy(node)}, false)[0]
	seen := map[space.Key]bool{}
	for _, r := range result.References {
		if k := space.KeyOf(r.NodeID.NodeID); !seen[k] {
			seen[k], children = true, append(children, r)
		}
	}
	return children, result.StatusCode
}

func hierarchy(node *ua.NodeID) *ua.BrowseDescription {
	return &ua.BrowseDescription{NodeID: node, ReferenceTypeID: ua.NewNumericNodeID(0, id.HierarchicalReferences), IncludeSubtypes: true}
}

// extend returns what all sources add to our nodes, in the order of the topology.
func (g *Gateway) extend(ctx context.Context, nodes []*ua.BrowseDescription, age time.Duration) []*ua.BrowseResult {
	limit := extendTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2) // The client is to get what the others have.
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	links := g.links()
	added := make([][]*ua.BrowseResult, len(links))
	var running sync.WaitGroup
	for i, l := range links {
		running.Go(func() { added[i] = g.additions(ctx, l, nodes, age) })
	}
	running.Wait()
	results := make([]*ua.BrowseResult, len(nodes))
	for i, d := range nodes {
		if results[i] = (&ua.BrowseResult{}); g.Owns(space.KeyOf(d.NodeID)) {
			results[i].StatusCode = ua.StatusBadNodeIDUnknown
			continue
		}
		for _, of := range added {
			switch status := of[i].StatusCode; status {
			case ua.StatusOK, ua.StatusBadNodeIDUnknown, ua.StatusBadReferenceTypeIDInvalid: // It need not have all of namespace 0.
			default:
				results[i].StatusCode = ua.StatusUncertainNotAllNodesAvailable
			}
			for _, r := range of[i].References {
				if g.Owns(space.KeyOf(r.NodeID.NodeID)) {
					results[i].References = append(results[i].References, r)
				}
			}
		}
	}
	return results
}

// additions returns the forward references that one source has at our nodes. Of a type only the
// subtypes are asked for: its instances may be millions.
func (g *Gateway) additions(ctx context.Context, l *link, nodes []*ua.BrowseDescription, age time.Duration) []*ua.BrowseResult {
	results := make([]*ua.BrowseResult, len(nodes))
	var asked []*ua.BrowseDescription
	var places []int
	for i, d := range nodes {
		k, forward := space.KeyOf(d.NodeID), *d
		forward.BrowseDirection = ua.BrowseDirectionForward
		path, isFolder := g.folder(k)
		switch {
		case isFolder && (k != objectsKey || len(l.settings.GetShow()) > 0):
			results[i] = g.shownAt(ctx, l, path, d)
			continue
		case k.Namespace() != 0:
			results[i] = &ua.BrowseResult{}
			continue
		case !isFolder && !isTypeFolder(k):
			forward.ReferenceTypeID, forward.IncludeSubtypes = space.HasSubtype.NodeID(), false
		}
		asked, places = append(asked, &forward), append(places, i)
	}
	for i, result := range l.references(ctx, asked, age) {
		results[places[i]] = result
	}
	return results
}

// passesOn reports whether a reference of a source is one of ours too. Of its namespace 0 only what
// the standard defines is the same as ours: types, their folders, and modelling rules. Its Server
// object and other instances are not, nor are the servers that it has in its ServerArray.
func (l *link) passesOn(r *ua.ReferenceDescription) bool {
	switch k := space.KeyOf(r.NodeID.NodeID); {
	case r.NodeID.ServerIndex != 0, r.NodeID.NamespaceURI != "", k.Namespace() == source.Nowhere:
		return false
	case k.Namespace() != 0:
		return true
	case k == objectsKey:
		return len(l.settings.GetShow()) == 0
	default:
		by := space.KeyOf(r.ReferenceTypeID)
		return r.NodeClass&typeClasses != 0 || isTypeFolder(k) || by == space.HasTypeDefinition || by == space.NumericKey(0, id.HasModellingRule)
	}
}
