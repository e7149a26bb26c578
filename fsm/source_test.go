package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// gatewayPair is a set of m1 and m2 with more fields, in protobuf's text format.
func gatewayPair(t *testing.T, text string) *quoratev1.Topology {
	t.Helper()
	more, topology := &quoratev1.RedundantSet{}, pair("m1", "m2")
	if err := prototext.Unmarshal([]byte(text), more); err != nil {
		t.Fatal(err)
	}
	proto.Merge(topology.GetSets()[0], more)
	return topology
}

const plcSource = `sources { id: "plc" urls: "opc.tcp://plc:4840" }`

func TestWrongSettingsOfTheGatewayNameTheirField(t *testing.T) {
	source := func(more string) string { return strings.Replace(plcSource, "}", more+"}", 1) }
	address := func(ip, name string) string {
		return fmt.Sprintf(`policies { stand_in: 200 } address { ip: %q interface: %q }`, ip, name)
	}
	numbered := func(format string, n int) (text string) {
		for i := range n {
			text += fmt.Sprintf(format, i)
		}
		return text
	}
	const shown, device = `show { node: "ns=1;i=%d" }`, `devices { device: "d%d" nodes: "nsu=urn:x;s=Tank*" }`
	const url, another = `urls: "opc.tcp://h%d:1"`, `sources { id: "s%d" urls: "opc.tcp://h:1" }`
	for _, c := range [][2]string{
		{numbered(another, MaxSources), ""},
		{numbered(another, MaxSources+1), "sources"},
		{source(numbered(url, MaxSourceURLs-1) + numbered(shown, MaxShownNodes) + numbered(device, MaxSourceDevices)), ""},
		{source(numbered(url, MaxSourceURLs)), "sources[0].urls"},
		{source(numbered(shown, MaxShownNodes+1)), "sources[0].show"},
		{source(numbered(device, MaxSourceDevices+1)), "sources[0].devices"},
		{plcSource + plcSource, "sources[1].id"},
		{`sources { id: "PLC" }`, "sources[0].id"},
		{`sources { id: "a" members { member: "m1" urls: "opc.tcp://h:1" } }`, "sources[0].urls"},
		{source(`urls: "opc.tcp://ann:Secret!@h:1"`), "sources[0].urls[1]"},
		{source(`urls: "http://h:1"`), "sources[0].urls[1]"},
		{source(`urls: "opc.tcp://plc:4840"`), "sources[0].urls[1]"},
		{source(`members { member: "m3" urls: "opc.tcp://h:1" }`), "sources[0].members[0].member"},
		{source(`members { member: "m1" }`), "sources[0].members[0].urls"},
		{source(strings.Repeat(`members { member: "m1" urls: "opc.tcp://h:1" }`, 2)), "sources[0].members[1].member"},
		{source(`policy: "Basic128Rsa15"`), "sources[0].policy"},
		{source(`policy: "None" mode: "Sign"`), "sources[0].mode"},
		{source(`user: "ann" password_secret: "Secret!"`), "sources[0].password_secret"},
		{source(`password_secret: "plc"`), "sources[0].user"},
		{source(`show {}`), "sources[0].show[0]"},
		{source(`show { path: "a//b" }`), "sources[0].show[0].path"},
		{source(`show { path: "` + strings.Repeat("a", MaxNodeTextBytes+1) + `" }`), "sources[0].show[0].path"},
		{source(`show { path: "a" at: "/b" }`), "sources[0].show[0].at"},
		{source(`show { node: "ns=2;s=a" }`), "sources[0].show[0].node"},
		{source(`show { node: "ns=1;i=4294967296" }`), "sources[0].show[0].node"},
		{source(`show { node: "ns=1;g=09087e75-8e5e-499b-954f-f2a9603db28a" } show { node: "ns=1;b=YQ==" }`), ""},
		{source(`show { node: "ns=1;g=09087e75" }`), "sources[0].show[0].node"},
		{source(`show { node: "ns=1;b=Y" }`), "sources[0].show[0].node"},
		{source(`timeout { nanos: 199000000 }`), "sources[0].timeout"},
		{source(`timeout { seconds: 61 }`), "sources[0].timeout"},
		{source(`write_time { nanos: 9000000 }`), "sources[0].write_time"},
		{source(`write_time { seconds: 61 }`), "sources[0].write_time"},
		{source(`when_lost: "good"`), "sources[0].when_lost"},
		{source(`through: "m2"`), "sources[0].through"},
		{source(`writes: "all"`), "sources[0].writes"},
		{source(`devices { nodes: "ns=1;s=a" }`), "sources[0].devices[0].device"},
		{source(`level_to { counter: "ns=1;s=a" }`), "sources[0].level_to.level"},
		{source(`level_to { level: "ns=1;s=a" counter: "ns=1;s=a" }`), "sources[0].level_to.counter"},
		{address("FD00::50/64", strings.Repeat("e", MaxInterfaceBytes)), ""},
		{address("10.0.0.50", "eth0"), "address.ip"},
		{address("10.0.0.50/33", "eth0"), "address.ip"},
		{address("224.0.0.1/24", "eth0"), "address.ip"},
		{address("10.0.0.50/24", strings.Repeat("e", MaxInterfaceBytes+1)), "address.interface"},
		{`policies { lease_time { nanos: 999000000 } }`, "policies.lease_time"},
		{`policies { lease_time { seconds: 5 nanos: 1 } }`, "policies.lease_time"},
	} {
		normal, r := normalise(gatewayPair(t, c[0]))
		switch {
		case r == nil && c[1] == "":
			if again, _ := normalise(normal); !proto.Equal(again, normal) {
				t.Errorf("%.100s: its normal form is none", c[0])
			}
		case r == nil || r.GetField() != "topology.sets[0]."+c[1] || strings.Contains(r.Error(), "Secret!"):
			t.Errorf("%.100s: %v, want a refusal of %q that shows no secret", c[0], r, c[1])
		}
	}
}

func FuzzSourceNode(f *testing.F) {
	for _, text := range []string{"ns=1;s=a;b", "nsu=urn:x;i=7", "ns=1;b=YQ==", "ns=1;g=09087e75-8e5e-499b-954f-f2a9603db28a", "nsu=;s=a", "i=85"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, identifier, _ := strings.Cut(text, ";"); validSourceNode(text) && (len(identifier) < 3 || !validSourceNode("ns=1;"+identifier)) {
			t.Errorf("%q is valid, and its identifier is not", text)
		}
	})
}

// TestOlderPublishesIgnoreTheGateway is TestPlainPublishIgnoresOrigins for sources.
func TestOlderPublishesIgnoreTheGateway(t *testing.T) {
	draft := gatewayPair(t, plcSource+`policies { stand_in: 200 lease_time { seconds: 1 } } address { ip: "10.0.0.50/24" interface: "eth0" }`)
	withOrigins := func(id string, generation uint64, topology *quoratev1.Topology) *logv1.Command {
		return public(id, &logv1.Command{Body: &logv1.Command_PublishWithOrigins{PublishWithOrigins: &logv1.PublishWithOrigins{
			Publish: &logv1.PublishTopology{ExpectedGeneration: generation, Topology: topology},
		}}})
	}
	older, newer := New(), New()
	for s, topology := range map[*State]*quoratev1.Topology{older: gatewayPair(t, `policies { stand_in: 200 }`), newer: draft} {
		apply(t, s, 0, sync("m1", "m2"), announce("m1", GatewayVersion), announce("m2", GatewayVersion-1))
		accepted(t, s, 0, publish("p1", 0, topology))
		accepted(t, s, 0, withOrigins("p2", 1, topology))
	}
	if older.Digest() != newer.Digest() || len(draft.GetSets()[0].GetSources()) != 1 {
		t.Error("the members differ, or the command was changed")
	}
	leaseOnly := gatewayPair(t, `policies { lease_time { seconds: 1 } }`)
	for _, c := range []*logv1.Command{
		publish("p3", 2, draft), withOrigins("p3", 2, draft), public("p3", PublishCommand(&logv1.PublishTopology{Topology: leaseOnly})),
	} {
		if r := refusedAtAdmission(newer, c); r.GetReason() != ReasonNotYetSupported {
			t.Errorf("%s in a mixed group: %v", bodyName(c), r)
		}
	}
}

// TestDiffHasEveryFieldOfTheGateway holds plans to digests: what changes one shows in the other.
func TestDiffHasEveryFieldOfTheGateway(t *testing.T) {
	set := &quoratev1.RedundantSet{
		Sources: []*quoratev1.Source{{}}, Address: &quoratev1.SetAddress{}, Policies: &quoratev1.RedundancyPolicies{LeaseTime: durationpb.New(MinLeaseTime)},
	}
	fill(set.GetSources()[0].ProtoReflect(), "")
	fill(set.GetAddress().ProtoReflect(), "")
	before := &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}}
	after := proto.CloneOf(before)
	change(after.GetSets()[0].ProtoReflect(), "", func(path string) {
		// A valid set has no source twice, and a source no member.
		if path != ".sources" && path != ".sources[0].members" && len(Diff(before, after)) == 0 {
			t.Errorf("no diff shows a change of %s", path)
		}
	})
}

func addNamespaces(set string, uris ...string) *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_AddNamespaces{AddNamespaces: &logv1.AddNamespaces{Set: set, Source: "plc", Uris: uris}}}
}

// withPLC is a state whose only set has the source plc.
func withPLC(t *testing.T) (s *State, set string) {
	s = New()
	apply(t, s, 0, sync("m1", "m2"), announce("m1", GatewayVersion), announce("m2", GatewayVersion))
	c := public("p", PublishCommand(&logv1.PublishTopology{Topology: gatewayPair(t, plcSource)}))
	c.Actor = &quoratev1.Actor{Name: "ann", Role: roleAdministrator}
	accepted(t, s, 0, c)
	return s, s.setOf("m1")
}

func TestNamespacesAreBounded(t *testing.T) {
	s, set := withPLC(t)
	var short, long []string
	for i := range MaxNamespaces + 1 {
		short, long = append(short, fmt.Sprint("urn:", i)), append(long, fmt.Sprintf("%0*d", MaxURLBytes, i))
	}
	for _, uris := range [][]string{short, long[:MaxNamespaceBytes/MaxURLBytes/2]} {
		if _, r := (&application{State: s}).addNamespaces(addNamespaces(set, uris...).GetAddNamespaces()); r.GetReason() != ReasonTooManyNamespaces {
			t.Errorf("%d namespaces: %v", len(uris), r)
		}
	}
	empty := s.Snapshot()
	accepted(t, s, 0, addNamespaces(set, short[:MaxNamespaces]...))
	got, _ := NamespaceIndexes(s.Namespaces(), set, "plc", []string{short[MaxNamespaces-1], short[0]})
	if _, ok := NamespaceIndexes(empty.Namespaces(), set, "plc", short[:1]); ok || !slices.Equal(got, []uint16{MaxNamespaces + 2, 3}) {
		t.Errorf("the indexes are %v; an earlier snapshot has one: %t", got, ok)
	}
}

func TestBrokenNamespacesAreFound(t *testing.T) {
	for name, spoil := range map[string]func(a, b *quoratev1.Namespace){
		"a gap":              func(_, b *quoratev1.Namespace) { b.Index++ },
		"a URI twice":        func(a, b *quoratev1.Namespace) { b.Uri = a.GetUri() },
		"our URI":            func(a, _ *quoratev1.Namespace) { a.Uri = ownNamespaces[1] },
		"two indexes":        func(a, b *quoratev1.Namespace) { b.Uses = a.GetUses() },
		"two uses of a set":  func(a, b *quoratev1.Namespace) { a.Uses, b.Uses = append(a.Uses, b.GetUses()...), nil },
		"a use without name": func(a, _ *quoratev1.Namespace) { a.Uses[0].Source = "" },
	} {
		s, set := withPLC(t)
		accepted(t, s, 0, addNamespaces(set, "urn:a", "urn:b"))
		if spoil(s.namespaces[0], s.namespaces[1]); s.Check() == nil {
			t.Errorf("%s is not found", name)
		}
	}
}
