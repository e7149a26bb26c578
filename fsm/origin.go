package fsm

import (
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// OriginVersion is the command version that brought origins, subtrees and pins.
const OriginVersion = 6

// Limits of the registry of origins.
const (
	MaxOrigins = 1024
	// MaxRegistryBytes is the most canonical bytes of all origins together, so that one answer lists them.
	MaxRegistryBytes = 2 << 20
	MaxSubtrees      = 256
	MaxPins          = 1 << 16
)

// Reasons of refusals that concern origins, subtrees and pins.
const (
	ReasonInvalidOrigin       = "INVALID_ORIGIN"
	ReasonInvalidSubtree      = "INVALID_SUBTREE"
	ReasonInvalidPin          = "INVALID_PIN"
	ReasonUnknownOrigin       = "UNKNOWN_ORIGIN"
	ReasonOriginExists        = "ORIGIN_EXISTS"
	ReasonOriginDeclared      = "ORIGIN_DECLARED"
	ReasonOriginChanged       = "ORIGIN_CHANGED" // details: current_revision
	ReasonTooManyOrigins      = "TOO_MANY_ORIGINS"
	ReasonTooManySubtrees     = "TOO_MANY_SUBTREES"
	ReasonTooManyPins         = "TOO_MANY_PINS"
	ReasonAdministratorNeeded = "ADMINISTRATOR_NEEDED"
)

// origins is the registry (docs/origins.md). Subtrees are in the current topology alone.
type origins struct {
	byID tree.Map[string, *quoratev1.RegisteredOrigin]
	pins tree.Map[string, *logv1.PinRecord]
	// bytes is the sum of the sizes of all origins.
	bytes int
	// revision is that of the last change of origins, subtrees or pins; 0 if there never was one.
	revision uint64
}

var originResource = resource{
	name: "origin",
	create: func(s *State) {
		s.origins = origins{byID: tree.NewStrings[*quoratev1.RegisteredOrigin](), pins: tree.NewStrings[*logv1.PinRecord]()}
	},
	share: func(from, to *State) {
		to.origins.byID, to.origins.pins = from.origins.byID.Snapshot(), from.origins.pins.Snapshot()
	},
	commands: []command{
		publicCommand(OriginVersion, (*application).registerOrigin),
		publicCommand(OriginVersion, (*application).updateOrigin),
		publicCommand(OriginVersion, (*application).setOriginEnabled),
		publicCommand(OriginVersion, (*application).unregisterOrigin),
		publicCommand(OriginVersion, (*application).pinFile),
	},
	records: []record{
		recordOf((*State).writeOriginsRecord, (*State).restoreOriginsRecord),
		recordOf(func(s *State, put func(*quoratev1.RegisteredOrigin)) { putAll(&s.origins.byID, put) }, (*State).restoreOrigin),
		recordsIn(func(s *State) *tree.Map[string, *logv1.PinRecord] { return &s.origins.pins }, (*logv1.PinRecord).GetKey),
	},
	digest: func(s *State, d *digester) {
		if d.section(originsSection, s.origins.revision != 0) {
			d.uint(s.origins.revision)
			digestList(d, &s.origins.byID)
			digestList(d, &s.origins.pins)
		}
	},
	check: (*State).checkOrigins,
}

// originsSection is the number of the registry's section in the digest.
const originsSection = 20

func (a *application) registerOrigin(c *logv1.RegisterOrigin) (*logv1.Outcome, *Refusal) {
	o, r := normalOrigin("origin", c.GetOrigin())
	if r != nil {
		return nil, r
	}
	switch before, ok := a.Origin(o.GetId()); {
	case before.GetDeclared():
		return nil, originDeclared("origin.id", o.GetId())
	case ok && !proto.Equal(before.GetOrigin(), o):
		return nil, refuse(logv1.Kind_KIND_CONFLICT, ReasonOriginExists, "origin.id",
			"origin %s is registered with other settings: update it, or take another id", o.GetId())
	}
	return a.putByHand("origin", o)
}

func (a *application) updateOrigin(c *logv1.UpdateOrigin) (*logv1.Outcome, *Refusal) {
	o, r := normalOrigin("origin", c.GetOrigin())
	if r != nil {
		return nil, r
	}
	before, r := a.originByHand("origin.id", o.GetId())
	if r != nil {
		return nil, r
	}
	if expected, is := c.GetExpectedRevision(), before.GetRevision(); expected != 0 && expected != is {
		return nil, refuse(logv1.Kind_KIND_PRECONDITION, ReasonOriginChanged, "expected_revision",
			"expected revision %d, but origin %s has %d: read it again", expected, o.GetId(), is).
			with("current_revision", strconv.FormatUint(is, 10))
	}
	return a.putByHand("origin", o)
}

func (a *application) setOriginEnabled(c *logv1.SetOriginEnabled) (*logv1.Outcome, *Refusal) {
	before, r := a.originByHand("id", c.GetId())
	if r != nil {
		return nil, r
	}
	a.putOrigin(withEnabled(before.GetOrigin(), c.GetEnabled()), false)
	return done(), nil
}

func (a *application) unregisterOrigin(c *logv1.UnregisterOrigin) (*logv1.Outcome, *Refusal) {
	before, r := a.originByHand("id", c.GetId())
	if r != nil {
		return nil, r
	}
	a.dropOrigin(before.GetOrigin())
	return done(), nil
}

// originByHand returns an origin that may be changed by itself.
func (s *State) originByHand(field, id string) (*quoratev1.RegisteredOrigin, *Refusal) {
	o, ok := s.Origin(id)
	switch {
	case !ok:
		return nil, UnknownOrigin(field, id)
	case o.GetDeclared():
		return nil, originDeclared(field, id)
	}
	return o, nil
}

// UnknownOrigin is the refusal of an id that no origin has.
func UnknownOrigin(field, id string) *Refusal {
	return refuse(logv1.Kind_KIND_NOT_FOUND, ReasonUnknownOrigin, field, "no origin is called %s", quote(id))
}

func originDeclared(field, id string) *Refusal {
	return refuse(logv1.Kind_KIND_PRECONDITION, ReasonOriginDeclared, field,
		"the topology declares origin %s: change or remove it there, and publish", id)
}

// putByHand stores an origin in normal form, if the state allows it.
func (a *application) putByHand(field string, o *quoratev1.Origin) (*logv1.Outcome, *Refusal) {
	count, bytes := a.origins.byID.Len()+1, a.origins.bytes+sizeOf(o)
	if before, ok := a.Origin(o.GetId()); ok {
		count, bytes = count-1, bytes-sizeOf(before.GetOrigin())
	}
	if r := firstRefusal(a.checkReachedByMembers(field, o), checkRoom(field, count, bytes)); r != nil {
		return nil, r
	}
	a.putOrigin(o, false)
	return done(), nil
}

// checkReachedByMembers refuses an origin that newly names who is not in the group. One that has
// left may stay, so that it does not stand in the way of other changes.
func (s *State) checkReachedByMembers(field string, o *quoratev1.Origin) *Refusal {
	before, _ := s.Origin(o.GetId())
	for i, id := range o.GetMembers() {
		if m, ok := s.Member(id); (!ok || Departed(m)) && !slices.Contains(before.GetOrigin().GetMembers(), id) {
			return invalid(ReasonUnknownMember, fmt.Sprintf("%s.members[%d]", field, i), "no member of the group is called %s", quote(id))
		}
	}
	return nil
}

// checkRoom refuses a registry of so many origins and bytes.
func checkRoom(field string, count, bytes int) *Refusal {
	switch {
	case count > MaxOrigins:
		return refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyOrigins, field,
			"%d origins are more than the %d allowed: unregister some", count, MaxOrigins)
	case bytes > MaxRegistryBytes:
		return refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyOrigins, field,
			"all origins would take %d bytes, more than the %d allowed: unregister some", bytes, MaxRegistryBytes)
	}
	return nil
}

func sizeOf(o *quoratev1.Origin) int {
	var c canonical
	c.message(o)
	return len(c)
}

func withEnabled(o *quoratev1.Origin, enabled bool) *quoratev1.Origin {
	o = proto.CloneOf(o)
	o.Enabled = &enabled
	return o
}

// putOrigin stores an origin and tells of it, unless it is so already.
func (a *application) putOrigin(o *quoratev1.Origin, declared bool) {
	change := "registered"
	if before, ok := a.Origin(o.GetId()); ok {
		was := before.GetOrigin()
		switch {
		case before.GetDeclared() != declared || !proto.Equal(withEnabled(was, o.GetEnabled()), o):
			change = "updated"
		case was.GetEnabled() == o.GetEnabled():
			return
		case o.GetEnabled():
			change = "enabled"
		default:
			change = "disabled"
		}
		a.origins.bytes -= sizeOf(was)
	}
	a.origins.bytes += sizeOf(o)
	a.origins.byID.Set(o.GetId(), &quoratev1.RegisteredOrigin{Origin: o, Declared: declared, Revision: a.clock.revision})
	a.originChanged(o, change)
}

func (a *application) dropOrigin(o *quoratev1.Origin) {
	a.origins.bytes -= sizeOf(o)
	a.origins.byID.Delete(o.GetId())
	a.originChanged(o, "unregistered")
}

func (a *application) originChanged(o *quoratev1.Origin, change string) {
	a.origins.revision = a.clock.revision
	a.emit(&quoratev1.Event{Body: &quoratev1.Event_OriginChanged{OriginChanged: &quoratev1.OriginChange{Origin: o, Change: change}}})
}

// Origin returns an origin, with its defaults filled in.
func (s *State) Origin(id string) (*quoratev1.RegisteredOrigin, bool) { return s.origins.byID.Get(id) }

// Origins returns all origins by id, those that are disabled too.
func (s *State) Origins() []*quoratev1.RegisteredOrigin {
	all := make([]*quoratev1.RegisteredOrigin, 0, s.origins.byID.Len())
	for _, o := range s.origins.byID.All() {
		all = append(all, o)
	}
	return all
}

// Subtrees returns those of the current topology.
func (s *State) Subtrees() []*quoratev1.Subtree {
	return s.CurrentGeneration().GetTopology().GetSubtrees()
}

// OriginsRevision returns the revision at which origins, subtrees or pins changed last, 0 if never.
func (s *State) OriginsRevision() uint64 { return s.origins.revision }

func (s *State) writeOriginsRecord(put func(*logv1.OriginsRecord)) {
	if s.origins.revision != 0 {
		put(&logv1.OriginsRecord{Revision: s.origins.revision})
	}
}

func (s *State) restoreOriginsRecord(r *logv1.OriginsRecord) error {
	if s.origins.revision != 0 {
		return errRecordTwice
	}
	s.origins.revision = r.GetRevision()
	return nil
}

func (s *State) restoreOrigin(r *quoratev1.RegisteredOrigin) error {
	if s.origins.byID.Set(r.GetOrigin().GetId(), r) {
		return errRecordTwice
	}
	s.origins.bytes += sizeOf(r.GetOrigin())
	return nil
}

// checkOrigins is the invariant of the registry: all is valid, in normal form and within the limits.
func (s *State) checkOrigins() error {
	g := &s.origins
	if g.revision > s.clock.revision || g.revision == 0 && g.pins.Len()+len(s.Subtrees()) > 0 {
		return fmt.Errorf("the registry of origins is of revision %d, and the state of %d", g.revision, s.clock.revision)
	}
	bytes := 0
	for id, o := range g.byID.All() {
		normal, r := normalOrigin("origin", o.GetOrigin())
		if r != nil {
			return fmt.Errorf("origin %q: %w", id, r)
		}
		if normal.GetId() != id || !proto.Equal(normal, o.GetOrigin()) {
			return fmt.Errorf("origin %q is misplaced, or not in normal form", id)
		}
		if o.GetRevision() == 0 || o.GetRevision() > g.revision {
			return fmt.Errorf("origin %s is of revision %d, and the registry of %d", id, o.GetRevision(), g.revision)
		}
		bytes += sizeOf(normal)
	}
	if bytes != g.bytes || checkRoom("", g.byID.Len(), bytes) != nil {
		return fmt.Errorf("%d origins take %d bytes, and %d are counted", g.byID.Len(), bytes, g.bytes)
	}
	if err := s.checkDeclared(); err != nil {
		return err
	}
	return s.checkPins()
}
