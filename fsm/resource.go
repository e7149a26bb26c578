package fsm

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
)

// resource is the registration of one part of the state: all that the rest of the package knows of
// it. Only name, records, digest and check are required. docs/adding-a-resource.md is the recipe.
type resource struct {
	name string
	// create puts the empty resource into a new state.
	create func(*State)
	// share gives a copy of a state a view of the resource that never changes.
	share    func(from, to *State)
	commands []command
	// records are its kinds of snapshot records, in the order in which they are written.
	records []record
	// digest adds its section. That of a resource which older versions lack must be empty while the
	// resource is, or members of a mixed group differ.
	digest func(*State, *digester)
	// check returns the first invariant that is broken.
	check func(*State) error
	// stamped runs before the commands of each entry, with the index that the leader had applied
	// when it read the entry's cluster time.
	stamped func(a *application, leaderApplied uint64)
	// applied runs after the commands of each entry.
	applied func(*application)
	// deadline is the earliest cluster time at which pulse has work; false means that it has none.
	deadline func(*State) (time.Duration, bool)
	pulse    func(*application)
	gauges   []Gauge
}

// Gauge is a metric that is read off the state.
type Gauge struct {
	Name, Help string
	Read       func(*State) uint64
}

// Gauges returns those of all resources.
func Gauges() (all []Gauge) {
	for _, r := range resources {
		all = append(all, r.gauges...)
	}
	return all
}

// ResourceNames returns the names of all resources, in the order of the digest.
func ResourceNames() (names []string) {
	for _, r := range resources {
		names = append(names, r.name)
	}
	return names
}

// command is the registration of one body of logv1.Command; the body's field gives it its name.
type command struct {
	field protoreflect.FieldDescriptor
	// public commands come from clients: they carry a request id, and their answer is remembered.
	// The others are the group's own, and may be repeated without harm.
	public bool
	// since is the command version that brought it.
	since uint32
	apply func(*application, proto.Message) (*logv1.Outcome, *Refusal)
	// version, if set, returns the command version that one body needs, in place of since.
	version func(*logv1.Command) uint32
	// gated commands make what holders of gate leases know of a partition wrong.
	gated bool
	// disown, if set, removes from a command what only the leader that proposed it could know.
	disown func(*logv1.Command)
}

var (
	commandBodies = (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("body")
	recordBodies  = (&logv1.SnapshotRecord{}).ProtoReflect().Descriptor().Oneofs().ByName("body")
)

// fieldFor returns the field of a oneof that holds an M. A registration without one is a mistake
// that ends every program and test at its start.
func fieldFor[M proto.Message](oneof protoreflect.OneofDescriptor) protoreflect.FieldDescriptor {
	var m M
	message := m.ProtoReflect().Descriptor()
	for i := range oneof.Fields().Len() {
		if field := oneof.Fields().Get(i); field.Message() == message {
			return field
		}
	}
	panic(fmt.Sprintf("fsm: %s has no field of type %s", oneof.FullName(), message.FullName()))
}

// ownCommand registers a command that members propose.
func ownCommand[M proto.Message](since uint32, apply func(*application, M) (*logv1.Outcome, *Refusal)) command {
	return command{
		field: fieldFor[M](commandBodies), since: since,
		apply: func(a *application, body proto.Message) (*logv1.Outcome, *Refusal) { return apply(a, body.(M)) },
	}
}

// publicCommand registers a command that clients ask for.
func publicCommand[M proto.Message](since uint32, apply func(*application, M) (*logv1.Outcome, *Refusal)) command {
	c := ownCommand(since, apply)
	c.public = true
	return c
}

func (c command) needing(version func(*logv1.Command) uint32) command {
	c.version = version
	return c
}

func (c command) disownedBy(disown func(*logv1.Command)) command {
	c.disown = disown
	return c
}

// record is the registration of one body of logv1.SnapshotRecord.
type record struct {
	field protoreflect.FieldDescriptor
	write func(s *State, put func(proto.Message))
	// restore puts one back; whether the whole makes sense is for the resource's check to say. Its
	// error wraps ErrCorrupt.
	restore func(*State, proto.Message) error
}

// recordOf registers a kind of record. put has encoded its message when it returns.
func recordOf[M proto.Message](write func(s *State, put func(M)), restore func(*State, M) error) record {
	return record{
		field:   fieldFor[M](recordBodies),
		write:   func(s *State, put func(proto.Message)) { write(s, func(m M) { put(m) }) },
		restore: func(s *State, body proto.Message) error { return restore(s, body.(M)) },
	}
}

// errRecordTwice is the error of a record whose key was restored before.
var errRecordTwice = fmt.Errorf("%w: it is there twice", ErrCorrupt)

// recordsIn registers the values of a tree as records.
func recordsIn[K any, M proto.Message](in func(*State) *tree.Map[K, M], key func(M) K) record {
	return recordOf(
		func(s *State, put func(M)) { putAll(in(s), put) },
		func(s *State, m M) error {
			if in(s).Set(key(m), m) {
				return errRecordTwice
			}
			return nil
		})
}

func putAll[K, M any](from *tree.Map[K, M], put func(M)) {
	for _, m := range from.All() {
		put(m)
	}
}

// registered finds commands and records by the numbers of their fields.
var registered = indexResources()

type registry struct {
	commands map[protoreflect.FieldNumber]*command
	records  map[protoreflect.FieldNumber]*record
}

func indexResources() registry {
	index := registry{map[protoreflect.FieldNumber]*command{}, map[protoreflect.FieldNumber]*record{}}
	// The pulse goes through all resources, and so is no resource's command.
	pulse := ownCommand(1, (*application).pulse)
	index.commands[pulse.field.Number()] = &pulse
	for _, r := range resources {
		for _, c := range r.commands {
			index.commands[c.field.Number()] = &c
		}
		for _, kind := range r.records {
			index.records[kind.field.Number()] = &kind
		}
	}
	return index
}

// describe returns the registration of a command; false means that this version does not know it.
func describe(c *logv1.Command) (*command, bool) {
	field := c.ProtoReflect().WhichOneof(commandBodies)
	if field == nil {
		return nil, false
	}
	info, ok := registered.commands[field.Number()]
	return info, ok
}

func (c *command) body(cmd *logv1.Command) proto.Message {
	return cmd.ProtoReflect().Get(c.field).Message().Interface()
}
