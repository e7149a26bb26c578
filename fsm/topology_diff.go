package fsm

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm/tree"
	quoratev1 "quorate/proto/quorate/v1"
)

// Diff returns what changes from one topology to another, by field, ordered by set, then by the fields of the set, then by
// source, then by server; then the origins by id and the subtrees by path. Nil is the empty topology.
// Where no change is found the digests are equal, for topologies in normal form.
func Diff(before, after *quoratev1.Topology) []*quoratev1.TopologyChange {
	old, now := fields(before), fields(after)
	paths := tree.New[fieldPath, struct{}](fieldPath.compare)
	for path := range old.All() {
		paths.Set(path, struct{}{})
	}
	for path := range now.All() {
		paths.Set(path, struct{}{})
	}
	var changes []*quoratev1.TopologyChange
	for path := range paths.All() {
		was, _ := old.Get(path)
		is, _ := now.Get(path)
		if was != is {
			changes = append(changes, &quoratev1.TopologyChange{Path: path.String(), Before: was, After: is})
		}
	}
	return changes
}

// fieldPath names one field of a topology: by set and server instead of position, since order says nothing.
type fieldPath struct {
	list        int    // The list of the document that it is in; in others than that of sets, set is the id or path.
	set, server string // server is empty for a field of the set itself.
	source      string // Only for a field of a source.
	order       int    // The place of the field in its message.
	name        string
}

// The lists of a document.
const (
	inSets = iota
	inOrigins
	inSubtrees
)

func (p fieldPath) compare(q fieldPath) int {
	if p.list != q.list {
		return p.list - q.list
	}
	if c := strings.Compare(p.set, q.set); c != 0 {
		return c
	}
	if c := strings.Compare(p.server, q.server); c != 0 {
		return c
	}
	return cmp.Or(strings.Compare(p.source, q.source), p.order-q.order, strings.Compare(p.name, q.name))
}

func (p fieldPath) String() string {
	if p.source != "" {
		return fmt.Sprintf("sets[%s].sources[%s].%s", p.set, p.source, p.name)
	}
	if p.server == "" {
		list := [...]string{inSets: "sets", inOrigins: "origins", inSubtrees: "subtrees"}[p.list]
		return fmt.Sprintf("%s[%s].%s", list, p.set, p.name)
	}
	return fmt.Sprintf("sets[%s].servers[%s].%s", p.set, p.server, p.name)
}

// fields takes a topology apart. The member of a server is its name in the path, so it is no field of its own; that a server
// is there shows in its role.
func fields(t *quoratev1.Topology) tree.Map[fieldPath, string] {
	m := tree.New[fieldPath, string](fieldPath.compare)
	for _, set := range t.GetSets() {
		m.Set(fieldPath{set: set.GetId(), name: "mode"}, set.GetMode())
		for i, f := range policyFields(set.GetPolicies()) {
			m.Set(fieldPath{set: set.GetId(), order: i + 1, name: "policies." + f[0]}, f[1])
		}
		flatten(set.GetAddress().ProtoReflect(), "address.", 1<<8, func(order int, name, value string) {
			m.Set(fieldPath{set: set.GetId(), order: order, name: name}, value)
		})
		for _, source := range set.GetSources() {
			flatten(source.ProtoReflect(), "", 0, func(order int, name, value string) {
				if name != "id" {
					m.Set(fieldPath{set: set.GetId(), source: source.GetId(), order: order, name: name}, value)
				}
			})
		}
		for _, server := range set.GetServers() {
			for i, f := range [][2]string{
				{"application_uri", server.GetApplicationUri()},
				{"endpoint_url", server.GetEndpointUrl()},
				{"health_url", server.GetHealthUrl()},
				{"role", server.GetRole()},
			} {
				m.Set(fieldPath{set: set.GetId(), server: server.GetMember(), order: i, name: f[0]}, f[1])
			}
		}
	}
	for _, o := range t.GetOrigins() {
		flatten(o.ProtoReflect(), "", 0, func(order int, name, value string) {
			if name != "id" {
				m.Set(fieldPath{list: inOrigins, set: o.GetId(), order: order, name: name}, value)
			}
		})
	}
	// The path is a field too, so that a subtree without settings shows.
	for _, s := range t.GetSubtrees() {
		flatten(s.ProtoReflect(), "", 0, func(order int, name, value string) {
			m.Set(fieldPath{list: inSubtrees, set: s.GetPath(), order: order, name: name}, value)
		})
	}
	return m
}

// flatten visits the fields that are set in a source, origin or subtree, and in the messages that it holds.
func flatten(m protoreflect.Message, prefix string, above int, visit func(order int, name, value string)) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if !m.Has(f) {
			continue
		}
		order, name, v := above+i, prefix+string(f.Name()), m.Get(f)
		if prefix == "" {
			order = i << 8
		}
		switch {
		case f.IsList() && f.Message() != nil:
			for j := range v.List().Len() {
				element, key := v.List().Get(j).Message(), strconv.Itoa(j)
				// The order of these says nothing.
				if of, ok := element.Interface().(*quoratev1.SourceOfMember); ok {
					element, key = (&quoratev1.SourceOfMember{Urls: of.GetUrls()}).ProtoReflect(), of.GetMember()
				}
				flatten(element, name+"["+key+"].", order, func(_ int, name, value string) { visit(order, name, value) })
			}
		case f.IsList():
			for j := range v.List().Len() {
				visit(order, name+"["+strconv.Itoa(j)+"]", v.List().Get(j).String())
			}
		case f.Message() == nil:
			visit(order, name, v.String())
		default:
			if d, ok := v.Message().Interface().(*durationpb.Duration); ok {
				visit(order, name, d.AsDuration().String())
			} else {
				flatten(v.Message(), name+".", order, visit)
			}
		}
	}
}
