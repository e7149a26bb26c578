package admin

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

// merge returns theirs with the changes that lead from base to mine. Clashes are the paths of what both have changed, each in its own way;
// there the result has mine. It goes by the schema, so that it holds for fields that the form doesn't know.
func merge(base, mine, theirs *quoratev1.Topology) (merged *quoratev1.Topology, clashes []string) {
	merged = &quoratev1.Topology{}
	proto.Merge(merged, theirs)
	return merged, mergeMessage("", base.ProtoReflect(), proto.CloneOf(mine).ProtoReflect(), merged.ProtoReflect())
}

func mergeMessage(path string, base, mine, theirs protoreflect.Message) (clashes []string) {
	fields := theirs.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		same := func(a, b protoreflect.Message) bool { return a.Has(f) == b.Has(f) && a.Get(f).Equal(b.Get(f)) }
		at := input.Path(path, f.TextName())
		switch {
		case same(base, mine), same(mine, theirs):
			continue
		case same(base, theirs):
		case f.IsList() && named(f, base, mine, theirs):
			clashes = append(clashes, mergeList(at, f, base, mine, theirs)...)
			continue
		case !f.IsList() && !f.IsMap() && f.Message() != nil && !input.IsDuration(f) && mine.Has(f) && theirs.Has(f):
			clashes = append(clashes, mergeMessage(at, base.Get(f).Message(), mine.Get(f).Message(), theirs.Mutable(f).Message())...)
			continue
		default:
			clashes = append(clashes, at)
		}
		if theirs.Clear(f); mine.Has(f) {
			theirs.Set(f, mine.Get(f))
		}
	}
	return clashes
}

// mergeList merges a list whose elements have names, and whose order says nothing.
func mergeList(path string, f protoreflect.FieldDescriptor, base, mine, theirs protoreflect.Message) (clashes []string) {
	_, before := byName(f, base)
	myNames, my := byName(f, mine)
	names, their := byName(f, theirs)
	for _, name := range myNames {
		if their[name] == nil {
			names = append(names, name)
		}
	}
	merged := theirs.NewField(f).List()
	for _, name := range names {
		at, kept := path+"["+name+"]", my[name]
		switch {
		case proto.Equal(before[name], my[name]):
			kept = their[name]
		case proto.Equal(before[name], their[name]), proto.Equal(my[name], their[name]):
		case before[name] != nil && my[name] != nil && their[name] != nil:
			kept = their[name]
			clashes = append(clashes, mergeMessage(at, before[name].ProtoReflect(), my[name].ProtoReflect(), kept.ProtoReflect())...)
		default:
			clashes = append(clashes, at)
		}
		if kept != nil {
			merged.Append(protoreflect.ValueOfMessage(kept.ProtoReflect()))
		}
	}
	theirs.Set(f, protoreflect.ValueOfList(merged))
	return clashes
}

// nameField is the field that names the elements of a list, nil if they have none.
func nameField(list protoreflect.FieldDescriptor) protoreflect.FieldDescriptor {
	if list.Message() == nil {
		return nil
	}
	for _, name := range []protoreflect.Name{"id", "member", "path", "band"} {
		if f := list.Message().Fields().ByName(name); f != nil {
			return f
		}
	}
	return nil
}

// named tells whether each element of a list has a name of its own, in all these messages. Of two with one name a merge would drop one.
func named(list protoreflect.FieldDescriptor, messages ...protoreflect.Message) bool {
	if nameField(list) == nil {
		return false
	}
	for _, m := range messages {
		if names, elements := byName(list, m); len(names) != len(elements) {
			return false
		}
	}
	return true
}

func byName(list protoreflect.FieldDescriptor, m protoreflect.Message) (names []string, elements map[string]proto.Message) {
	elements = make(map[string]proto.Message)
	all, key := m.Get(list).List(), nameField(list)
	for i := range all.Len() {
		name := all.Get(i).Message().Get(key).String()
		names, elements[name] = append(names, name), all.Get(i).Message().Interface()
	}
	return names, elements
}
