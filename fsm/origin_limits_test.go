package fsm

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

var someDigest = strings.Repeat("ab", 32)

// sampleRegistry has the origin store by hand, nas by the topology, a subtree and a pin.
func sampleRegistry(t *testing.T) *State {
	s := New()
	apply(t, s, 0, sync("m1"))
	for _, text := range []string{
		`register_origin { origin { ` + s3Origin + ` } }`,
		`publish_with_origins { publish { topology { origins { ` + nfsOrigin + ` } subtrees { path: "/a" } } } }`,
		`pin_file { key: "/a" pin { path: "/A" sha256: "` + someDigest + `" } }`,
	} {
		accepted(t, s, 0, originCommand(t, text))
	}
	return s
}

// administer applies an administrator's command, and fails unless it is refused for that reason, or for none.
func administer(t *testing.T, s *State, c *logv1.Command, reason string) {
	t.Helper()
	public(fmt.Sprint(s.Revision()), c).Actor.Role = roleAdministrator
	if outcomes, _ := apply(t, s, 0, c); RefusalOf(outcomes[0]).GetReason() != reason {
		t.Fatalf("%s at revision %d: %v, want %q", bodyName(c), s.Revision(), RefusalOf(outcomes[0]), reason)
	}
}

func numberedOrigins(o *quoratev1.Origin, from, to int) (all []*quoratev1.Origin) {
	for i := from; i < to; i++ {
		o = proto.CloneOf(o)
		o.Id = fmt.Sprintf("o%04d", i)
		all = append(all, o)
	}
	return all
}

func registering(o *quoratev1.Origin) *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_RegisterOrigin{RegisterOrigin: &logv1.RegisterOrigin{Origin: o}}}
}

func declaring(s *State, origins []*quoratev1.Origin, subtrees ...*quoratev1.Subtree) *logv1.Command {
	return PublishCommand(&logv1.PublishTopology{ExpectedGeneration: s.generationNumber(), Topology: &quoratev1.Topology{Origins: origins, Subtrees: subtrees}})
}

func TestOriginsAreBounded(t *testing.T) {
	s, all := New(), numberedOrigins(parseOrigin(t, nfsOrigin), 0, MaxOrigins+1)
	administer(t, s, declaring(s, all), ReasonTooManyOrigins)
	administer(t, s, declaring(s, all[2:]), "")
	administer(t, s, registering(all[0]), "")
	administer(t, s, registering(all[1]), ReasonTooManyOrigins)
	administer(t, s, declaring(s, all[1:]), ReasonTooManyOrigins)
	// One that is taken over counts once.
	administer(t, s, declaring(s, all[:MaxOrigins]), "")
	roundTrip(t, s)
}

func TestBytesOfOriginsAreBounded(t *testing.T) {
	large, _ := normalOrigin("", parseOrigin(t, s3Origin, `s3 { authority: "-----BEGIN CERTIFICATE-----`+strings.Repeat("a", 30_000)+`" }`))
	fit := MaxRegistryBytes / sizeOf(large)
	s, all := New(), numberedOrigins(large, 0, fit+1)
	administer(t, s, declaring(s, all), ReasonTopologyTooLarge)
	for _, o := range all[:fit] {
		administer(t, s, registering(o), "")
	}
	s = roundTrip(t, s)
	administer(t, s, registering(all[fit]), ReasonTooManyOrigins)
	administer(t, s, declaring(s, all[fit:]), ReasonTooManyOrigins)
	administer(t, s, parseCommand(t, `unregister_origin { id: "o0000" }`), "")
	administer(t, s, registering(all[fit]), "")
}

func TestSubtreesAreBounded(t *testing.T) {
	var all []*quoratev1.Subtree
	for i := range MaxSubtrees + 1 {
		all = append(all, &quoratev1.Subtree{Path: fmt.Sprint("/", i)})
	}
	s := New()
	administer(t, s, declaring(s, nil, all...), ReasonTooManySubtrees)
	administer(t, s, declaring(s, nil, all[1:]...), "")
}

func TestPinsAreBounded(t *testing.T) {
	s := New()
	pin := func(path, sum string) *logv1.Command {
		return &logv1.Command{Body: &logv1.Command_PinFile{PinFile: &logv1.PinFile{Key: path, Pin: &quoratev1.Pin{Path: path, Sha256: sum}}}}
	}
	for i := range MaxPins - 1 {
		path := fmt.Sprint("/", i)
		s.origins.pins.Set(path, &logv1.PinRecord{Key: path, Pin: &quoratev1.Pin{Path: path, Sha256: someDigest}})
	}
	administer(t, s, pin("/last", someDigest), "")
	administer(t, s, pin("/more", someDigest), ReasonTooManyPins)
	administer(t, s, pin("/last", strings.Repeat("0", 64)), "")
	administer(t, s, pin("/last", ""), "")
	administer(t, s, pin("/more", someDigest), "")
}

// TestCheckFindsInTheRegistry breaks each invariant in turn. Neither may reach a snapshot taken before.
func TestCheckFindsInTheRegistry(t *testing.T) {
	origin := func(id string, f func(*quoratev1.RegisteredOrigin)) func(*State) {
		return func(s *State) {
			o, _ := s.Origin(id)
			o = proto.CloneOf(o)
			f(o)
			s.origins.byID.Set(id, o)
		}
	}
	for _, c := range []struct {
		want   string
		change func(*State)
	}{
		{"registry of origins is of revision", func(s *State) { s.origins.revision = s.Revision() + 1 }},
		{"registry of origins is of revision", func(s *State) { s.origins.revision = 0 }},
		{"is no role", origin("store", func(o *quoratev1.RegisteredOrigin) { o.Origin.Role = "x" })},
		{"normal form", origin("store", func(o *quoratev1.RegisteredOrigin) { o.Origin.Priority = nil })},
		{"misplaced", origin("store", func(o *quoratev1.RegisteredOrigin) { o.Origin.Id = "other" })},
		{"store is of revision", origin("store", func(o *quoratev1.RegisteredOrigin) { o.Revision = 99 })},
		{"are counted", func(s *State) { s.origins.byID.Delete("store") }},
		{"are declared in the registry", origin("store", func(o *quoratev1.RegisteredOrigin) { o.Declared = true })},
		{"as the topology declares", origin("nas", func(o *quoratev1.RegisteredOrigin) { o.Declared = false })},
		{"as the topology declares", origin("nas", func(o *quoratev1.RegisteredOrigin) { o.Origin.IgnoreCase = true })},
		{"the pin of", func(s *State) { s.origins.pins.Set("/a", &logv1.PinRecord{Key: "/a", Pin: &quoratev1.Pin{Path: "/a"}}) }},
	} {
		s := sampleRegistry(t)
		before := s.Snapshot()
		c.change(s)
		if err := s.Check(); err == nil || !strings.Contains(err.Error(), c.want) || s.Digest() == before.Digest() {
			t.Errorf("found %v, want %s and another digest", err, c.want)
		}
		if err := before.Check(); err != nil {
			t.Errorf("%s: the snapshot: %v", c.want, err)
		}
	}
}
