package plant

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
)

// tag is a variable of the plant.
type tag struct {
	key   space.Key
	value atomic.Pointer[ua.DataValue]
}

// Get returns the value of a tag, nil if there is no such tag.
func (p *Plant) Get(name string) any {
	if t := p.tags[name]; t != nil {
		return t.value.Load().Value.Value()
	}
	return nil
}

// Set gives a tag a value of its type, stamped with the present time.
func (p *Plant) Set(name string, value any) error {
	t := p.tags[name]
	if t == nil {
		return fmt.Errorf("plant: there is no tag %q", name)
	}
	v, err := ua.NewVariant(value)
	if want := t.value.Load().Value; err != nil || v.Type() != want.Type() {
		return fmt.Errorf("plant: %s takes a %T, not a %T", name, want.Value(), value)
	}
	p.store(t, v, time.Now())
	return nil
}

func (p *Plant) store(t *tag, v *ua.Variant, at time.Time) {
	t.value.Store(&ua.DataValue{Value: v, SourceTimestamp: at})
	p.space.Changed(t.key)
}

func (p *Plant) node(path string, class ua.NodeClass, typeDefinition uint32) *space.Node {
	name := path[strings.LastIndexByte(path, '.')+1:]
	return &space.Node{
		Key: space.StringKey(p.index, path), Class: class, TypeDefinition: space.NumericKey(0, typeDefinition),
		BrowseName: ua.QualifiedName{NamespaceIndex: p.index, Name: name}, DisplayName: space.Text(name),
	}
}

func (p *Plant) addFolder(edit *space.Edit, parent space.Key, path string) space.Key {
	n := p.node(path, ua.NodeClassObject, id.FolderType)
	edit.Put(n)
	edit.Link(parent, space.NumericKey(0, id.Organizes), n.Key)
	return n.Key
}

// tagSpec describes a tag. Its type is that of its first value.
type tagSpec struct {
	name, description string
	first             any
	writable          bool
}

func (p *Plant) addTags(edit *space.Edit, parent space.Key, prefix string, specs []tagSpec) {
	for _, spec := range specs {
		path, first := prefix+"."+spec.name, ua.MustVariant(spec.first)
		n := p.node(path, ua.NodeClassVariable, id.BaseDataVariableType)
		t := &tag{key: n.Key}
		t.value.Store(&ua.DataValue{Value: first, SourceTimestamp: time.Now()})
		p.tags[path] = t
		n.Description, n.ValueRank, n.AccessLevel = space.Text(spec.description), space.RankScalar, space.AccessCurrentRead
		n.DataType = space.NumericKey(0, uint32(first.Type())) // Built-in types have the numbers of their nodes.
		n.Value = func(space.ReadContext) *ua.DataValue { return t.value.Load() }
		if spec.writable {
			n.AccessLevel |= space.AccessCurrentWrite
			n.Write = func(ctx space.WriteContext, v *ua.Variant) ua.StatusCode {
				if p.cfg.Written != nil {
					who, _ := ctx.User.(server.Identity)
					if status := p.cfg.Written(who.Name, path, v.Value()); status != ua.StatusOK {
						return status
					}
				}
				p.store(t, v, ctx.Now)
				return ua.StatusOK
			}
		}
		edit.Put(n)
		edit.Link(parent, space.HasComponent, n.Key)
	}
}
