package endpoint

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
)

// fileProperty is a property of files or of directories. Those of the standard have their names in
// namespace 0.
type fileProperty struct {
	variable
	namespace uint16
	// value returns what a Variant takes, nil for null, or the status that says why there is none.
	value func(v *fileView, path string, info *quoratev1.FileInfo) any
}

func always(value any) func(*fileView, string, *quoratev1.FileInfo) any {
	return func(*fileView, string, *quoratev1.FileInfo) any { return value }
}

// fileProperties are those of FileType (OPC 10000-20 §4.2.1), and ours. A stale file's are Good
// too: clients give up on other statuses, and the copy is there for when nothing else is.
var fileProperties = []fileProperty{
	{variable{"Size", "The size in bytes.", id.UInt64, false}, 0,
		func(_ *fileView, _ string, info *quoratev1.FileInfo) any { return uint64(info.GetSize()) }},
	{variable{"Writable", "No file can be written.", id.Boolean, false}, 0, always(false)},
	{variable{"UserWritable", "No file can be written.", id.Boolean, false}, 0, always(false)},
	{variable{"OpenCount", "The handles of the file at this member.", id.UInt16, false}, 0,
		func(v *fileView, path string, _ *quoratev1.FileInfo) any {
			return v.branch.openCount(path)
		}},
	{variable{"MaxByteStringLength", "The most bytes that one Read gives.", id.UInt32, false}, 0, always(uint32(maxReadBytes))},
	{variable{"LastModifiedTime", "When the file was last changed.", id.DateTime, false}, 0,
		func(_ *fileView, _ string, info *quoratev1.FileInfo) any {
			if info.GetModified() == nil {
				return nil
			}
			return info.GetModified().AsTime()
		}},
	{variable{"Stale", "No origin that holds the file answered: it, or what an open handle of this session gave, is a copy from the cache.", id.Boolean, false}, stateIndex,
		func(v *fileView, path string, info *quoratev1.FileInfo) any {
			stale, _ := v.staleness(path, info)
			return stale
		}},
	{variable{"Age", "How long ago a stale copy was last known to be right; 0 if it is not stale.", id.Duration, false}, stateIndex,
		func(v *fileView, path string, info *quoratev1.FileInfo) any {
			_, age := v.staleness(path, info)
			return milliseconds(age)
		}},
	{variable{"Origin", "The origin whose copy is described and served.", id.String, false}, stateIndex,
		func(_ *fileView, _ string, info *quoratev1.FileInfo) any {
			if len(info.GetOrigins()) == 0 {
				return nil
			}
			return info.GetOrigins()[0]
		}},
	{variable{"Sha256", "The digest in hexadecimal; empty if it is not known.", id.String, false}, stateIndex,
		func(_ *fileView, _ string, info *quoratev1.FileInfo) any { return info.GetSha256() }},
}

var directoryProperties = []fileProperty{
	{variable{"SilentOrigins", "The origins that did not answer: of those, the last listing is shown, or none.", id.String, true}, stateIndex,
		func(v *fileView, path string, _ *quoratev1.FileInfo) any {
			page, status := v.list(path, "", 1)
			if status != ua.StatusOK {
				return status
			}
			silent := []string{}
			for _, s := range page.GetSilent() {
				silent = append(silent, s.GetOrigin())
			}
			return silent
		}},
}

// staleness says whether a file is stale, or what this session's handles have read of it was.
func (v *fileView) staleness(path string, info *quoratev1.FileInfo) (stale bool, age time.Duration) {
	if stale = info.GetStale(); stale {
		age = info.GetAge().AsDuration()
	}
	for _, h := range v.handles {
		if h.path == path && h.stale {
			stale, age = true, max(age, h.age)
		}
	}
	return stale, age
}

// fileKind is what all files, all directories or all folders on the way to them have.
type fileKind struct {
	typ        uint32
	properties []fileProperty
	methods    []space.Key
}

// fileObjects is the source of files and directories, with their properties and methods.
type fileObjects struct{ *fileView }

// fileNode is an object that is there, or one of its properties.
type fileNode struct {
	fileKind
	path     string
	info     *quoratev1.FileInfo
	property *fileProperty
}

func (v fileObjects) resolve(k space.Key) (n fileNode, ok bool) {
	path, name, ok := parseFileKey(k)
	if !ok {
		return n, false
	}
	switch n.path, n.info = path, v.find(path); {
	case n.info == nil:
		return n, false
	case !v.inside(path):
		n.fileKind = fileKind{typ: id.FolderType}
	case n.info.GetDirectory():
		n.fileKind = fileKind{id.FileDirectoryType, directoryProperties, directoryMethods}
	default:
		n.fileKind = fileKind{id.FileType, fileProperties, fileMethods}
	}
	if i := slices.IndexFunc(n.properties, func(p fileProperty) bool { return p.name == name }); i >= 0 {
		n.property = &n.properties[i]
	}
	return n, name == "" || n.property != nil
}

// Node implements space.Source.
func (v fileObjects) Node(k space.Key) (*space.Node, bool) {
	n, ok := v.resolve(k)
	if !ok {
		return nil, false
	}
	p := n.property
	if p == nil {
		name := baseName(n.path)
		return &space.Node{
			Key: k, Class: ua.NodeClassObject, BrowseName: stateName(name), DisplayName: space.Text(name), TypeDefinition: standard(n.typ),
			ThereFor: v.thereFor(n.path),
		}, true
	}
	rank := space.RankScalar
	if p.array {
		rank = space.RankOneDimension
	}
	return &space.Node{
		Key: k, Class: ua.NodeClassVariable, BrowseName: ua.QualifiedName{NamespaceIndex: p.namespace, Name: p.name},
		DisplayName: space.Text(p.name), Description: space.Text(p.description), TypeDefinition: standard(id.PropertyType),
		DataType: standard(p.dataType), ValueRank: rank, AccessLevel: space.AccessCurrentRead, MinimumSamplingInterval: -1,
		ThereFor: v.thereFor(n.path),
		Value: func(ctx space.ReadContext) *ua.DataValue {
			switch value := p.value(v.fileView, n.path, n.info).(type) {
			case nil:
				return null(ctx)
			case ua.StatusCode:
				return bad(ctx, value)
			default:
				return good(ctx, value)
			}
		},
	}, true
}

// References implements space.Source. The cursor is an index.
func (v fileObjects) References(k space.Key, from space.Cursor, most int) (refs []space.Reference, next space.Cursor) {
	n, ok := v.resolve(k)
	if !ok {
		return nil, ""
	}
	refs = n.references()
	begin, _ := strconv.Atoi(string(from))
	begin = min(begin, len(refs)) // A directory may have taken a file's place between two pages.
	if end := begin + most; end < len(refs) {
		return refs[begin:end], space.Cursor(strconv.Itoa(end))
	}
	return refs[begin:], ""
}

func (n fileNode) references() []space.Reference {
	if n.property != nil {
		return []space.Reference{{Type: space.HasProperty, Target: fileKey(n.path)}}
	}
	refs := []space.Reference{{Type: space.Organizes, Target: fileKey(n.path[:max(strings.LastIndexByte(n.path, '/'), 1)])}}
	for _, p := range n.properties {
		refs = append(refs, space.Reference{Type: space.HasProperty, Forward: true, Target: propertyKey(n.path, p.name)})
	}
	for _, method := range n.methods {
		refs = append(refs, space.Reference{Type: space.HasComponent, Forward: true, Target: method})
	}
	return refs
}
