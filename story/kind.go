package story

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// resourceOfKind says which resource a kind of event belongs to, where it isn't the first word of
// its name.
var resourceOfKind = map[string]string{"generation_adopted": "topology", "rollout_changed": "apply", "lease_begun": "apply", "lease_ended": "apply", "lease_abandoned": "apply", "partitions_created": "partition", "devices_removed": "device", "pin_changed": "origin", "quorum_back": "member"}

// Kinds are all kinds of events in the order of the protocol, each with its resource: a kind
// that is new there is known here.
var Kinds = func() (kinds []Kind) {
	fields := body.Fields()
	for i := range fields.Len() {
		name := string(fields.Get(i).Name())
		first, _, _ := strings.Cut(name, "_")
		kinds = append(kinds, Kind{Name: name, Words: strings.ReplaceAll(name, "_", " "), Resource: cmp.Or(resourceOfKind[name], first)})
	}
	return kinds
}()

// Kind is a kind of event: the name of its field, that in words, and what it is about.
type Kind struct{ Name, Words, Resource string }

// body is the oneof whose fields are the kinds of events.
var body = (&quoratev1.Event{}).ProtoReflect().Descriptor().Oneofs().ByName("body")

// KindOf returns the kind of an event; it is empty for one of a later version.
func KindOf(e *quoratev1.Event) Kind {
	name := e.GetDeed().GetKind()
	if field := e.ProtoReflect().WhichOneof(body); field != nil {
		name = string(field.Name())
	}
	if i := slices.IndexFunc(Kinds, func(k Kind) bool { return k.Name == name }); i >= 0 {
		return Kinds[i]
	}
	return Kind{}
}

// Resources are what events are about, each once.
var Resources = func() (resources []string) {
	for _, kind := range Kinds {
		if !slices.Contains(resources, kind.Resource) {
			resources = append(resources, kind.Resource)
		}
	}
	return resources
}()

// KindsOf returns the names of the kinds that a word stands for: a resource, or one kind.
func KindsOf(word string) (names []string, err error) {
	for _, kind := range Kinds {
		if word == kind.Resource || word == kind.Name {
			names = append(names, kind.Name)
		}
	}
	if names == nil {
		return nil, fmt.Errorf("must be one of %s, or a single kind such as %s", strings.Join(Resources, ", "), Kinds[0].Name)
	}
	return names, nil
}
