package member

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/gateway/plant"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func startTankLine(t *testing.T, before ...string) *plant.Plant {
	t.Helper()
	line, err := plant.Start(plant.Config{Address: fmt.Sprint("127.0.0.1:", testkit.Ports(t)+1), Before: before, Still: true})
	must(t, err)
	t.Cleanup(func() { must(t, line.Stop()) })
	return line
}

// withSources is a topology in which the members are the set line-a, and the first is its Primary.
func withSources(members []*Settings, sources ...*quoratev1.Source) *quoratev1.Topology {
	set := &quoratev1.RedundantSet{Id: "line-a", Mode: "WARM", Sources: sources}
	for i, s := range members {
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: s.Member, Role: []string{"Primary", "Backup"}[min(i, 1)], ApplicationUri: s.OPCUA.ApplicationURI,
			EndpointUrl: s.OPCUA.EndpointURL, HealthUrl: "http://" + s.HTTP.Address + "/healthz",
		})
	}
	return &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}}
}

// publishAsAdministrator makes a topology the next generation.
func publishAsAdministrator(t *testing.T, m *Member, topology *quoratev1.Topology) {
	t.Helper()
	testkit.Eventually(t, "the group takes sources", func() bool {
		state := m.node.Local().State
		return m.node.Ready() == nil && !state.Unannounced() && state.CommandVersion() >= fsm.GatewayVersion
	})
	request := &quoratev1.PublishTopologyRequest{
		RequestId: rand.Text(), Topology: topology, ExpectedGeneration: new(m.node.Local().State.CurrentGeneration().GetNumber()),
	}
	var err error
	testkit.Eventually(t, "the publish is answered", func() bool {
		_, err = quoratev1.NewTopologyServiceClient(connectAs(t, m, pki.RoleAdministrator)).PublishTopology(t.Context(), request)
		return status.Code(err) != codes.Unavailable
	})
	must(t, err)
}

// ownSources is a source that m1 has at one URL and m2 at another.
func ownSources(first, second string) *quoratev1.Source {
	return &quoratev1.Source{Id: "tanks", Policy: "None", Members: []*quoratev1.SourceOfMember{
		{Member: "m1", Urls: []string{first}}, {Member: "m2", Urls: []string{second}},
	}}
}

func TestNamespacesAreTheSameEverywhereAndAfterARestartWithoutQuorum(t *testing.T) {
	t.Parallel()
	all := devSettings(t, 2)
	members := openAll(t, all...)
	publishAsAdministrator(t, members[0], withSources(all, ownSources(startTankLine(t).URL(), startTankLine(t, "urn:other", "urn:\n").URL())))
	testkit.Eventually(t, "both have the namespaces of both sources", func() bool {
		return len(members[0].gateway.Namespaces()) == 3 && len(members[1].gateway.Namespaces()) == 3
	})
	table := members[0].gateway.Namespaces()
	if !slices.Equal(members[1].gateway.Namespaces(), table) {
		t.Fatalf("m1 has %q, and m2 %q", table, members[1].gateway.Namespaces())
	}
	stopMember(t, members[0])
	stopMember(t, members[1])

	m2 := openAll(t, all[1])[0]
	if len(m2.node.Local().State.Namespaces()) != 0 {
		t.Fatal("the state has the table, so that the test shows nothing")
	}
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	indexes, err := m2.sources.indexes(ctx, "line-a", "tanks", []string{"urn:\n", plant.Namespace})
	if want := []uint16{0, uint16(fsm.FirstNamespace + slices.Index(table, plant.Namespace))}; err != nil || !slices.Equal(indexes, want) {
		t.Errorf("without a leader the indexes are %v, %v; want %v", indexes, err, want)
	}
	if !slices.Equal(m2.gateway.Namespaces(), table) || len(m2.gateway.Set().GetSources()) != 1 {
		t.Errorf("m2 starts with %q and %v", m2.gateway.Namespaces(), m2.gateway.Set())
	}

	// The state counts again once the group answers.
	m1 := openAll(t, all[0])[0]
	testkit.Eventually(t, "m1 has replayed its log", func() bool { return len(m1.node.Local().State.Namespaces()) == 3 })
	publishAsAdministrator(t, m1, withSources(all))
	testkit.Eventually(t, "m2 has no source", func() bool { return len(m2.gateway.Set().GetSources()) == 0 })
}
