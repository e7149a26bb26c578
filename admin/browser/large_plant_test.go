package browser

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"quorate/node"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const (
	largeSets       = 100
	largeMigrations = 1000
)

// long is a name of 64 characters that has no place to break at, and differs from its like only at its end.
func long(kind string, n int) string {
	return fmt.Sprintf("%s%s%04d", kind, strings.Repeat("w", 60-len(kind)), n)
}

// newcomer greets as an empty member does. That is all that it takes to be added, and so 300 members need no 300 processes.
type newcomer struct {
	peerv1.UnimplementedPeerServiceServer
	id string
}

func (n newcomer) Hello(_ context.Context, to string) (*peerv1.Hello, error) {
	return &peerv1.Hello{Member: n.id, To: to, DataState: quoratev1.DataState_DATA_STATE_EMPTY}, nil
}
func (newcomer) Meet(context.Context, node.Caller) error { return nil }
func (newcomer) Admit(node.Caller) error                 { return fmt.Errorf("it only greets") }

// addSilentMember adds a member that is gone right afterwards.
func (p *plant) addSilentMember(id, address string) {
	p.t.Helper()
	transport, err := node.Listen(address, "", nil, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	defer transport.Close()
	if err := transport.Start(newcomer{id: id}, node.LAN); err != nil {
		p.t.Fatal(err)
	}
	if !testkit.Within(stepLimit, func() bool {
		_, err = quoratev1.NewMemberServiceClient(p.conns["m1"]).AddLearner(p.ctx, &quoratev1.AddLearnerRequest{Id: id, RaftAddress: address})
		return err == nil
	}) {
		p.t.Fatalf("add %s: %v", id, err)
	}
}

// startLargePlant has 1,000 migrations, of which the last two are in cutover, and 100 sets of three servers. Those of the first set run; the others
// don't answer, which gives a page the most to say.
func startLargePlant(t *testing.T) *plant {
	t.Helper()
	// The leader calls each silent member twice in this time.
	p := startPlant(t, "raft.heartbeatTimeout=3s")
	p.beginMigrations()
	p.must("adapter", "add", long("adapter", 0))
	p.must("device", "register", long("device", 0), "--adapter", long("adapter", 0), "--property", "hall="+long("hall", 0))
	p.must("origin", "register", long("origin", 0), "--type", "local", "--path", t.TempDir(), "--members", "m1")

	topologies := quoratev1.NewTopologyServiceClient(p.conns["m1"])
	demo, err := topologies.GetTopology(p.ctx, &quoratev1.GetTopologyRequest{})
	if err != nil {
		t.Fatal(err)
	}
	// One reserved port, at many loopback addresses.
	port := testkit.Ports(t) + 1
	topology := &quoratev1.Topology{}
	for i := range largeSets {
		set := &quoratev1.RedundantSet{Id: long("set", i), Mode: "WARM", Policies: &quoratev1.RedundancyPolicies{MaxServers: 3}}
		for j, role := range []string{"Primary", "Backup", "Backup"} {
			id, host := long("server", 3*i+j), fmt.Sprintf("127.1.%d.%d", i, j+1)
			server := &quoratev1.RedundantServer{
				Member: id, Role: role, ApplicationUri: "urn:plant:" + id,
				EndpointUrl: fmt.Sprintf("opc.tcp://%s:%d/%s", host, port+1, id), HealthUrl: fmt.Sprintf("http://%s:%d/healthz", host, port+2),
			}
			switch running := demo.GetGeneration().GetTopology().GetSets()[0].GetServers(); {
			case i > 0:
				p.addSilentMember(id, fmt.Sprint(host, ":", port))
			case j < len(running):
				server = running[j]
			default:
				server.Member, server.EndpointUrl, server.HealthUrl = "m3", p.Members[2].OPCUA, p.url("m3", "/healthz")
				server.ApplicationUri = strings.TrimSuffix(running[0].GetApplicationUri(), "m1") + "m3"
			}
			set.Servers = append(set.Servers, server)
		}
		topology.Sets = append(topology.Sets, set)
	}
	if _, err := topologies.PublishTopology(p.ctx, &quoratev1.PublishTopologyRequest{
		RequestId: long("request", 0), Topology: topology, ExpectedGeneration: new(demo.GetGeneration().GetNumber()),
	}); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *plant) beginMigrations() {
	p.t.Helper()
	p.must("partition", "settings", "set", "--min-drain-barrier", "100ms", "--drain-barrier", "100ms")
	ids := make([]string, largeMigrations+1)
	for i := range ids {
		ids[i] = long("tank", i)
	}
	p.must(append([]string{"partition", "create", "--placement", long("rack", 0)}, ids...)...)
	const callers = 50
	var running sync.WaitGroup
	for first := range callers {
		running.Go(func() {
			// The first partition stays where it is.
			for i := first + 1; i < len(ids); i += callers {
				if _, err := quoratev1.NewPartitionServiceClient(p.conns["m1"]).BeginMigration(p.ctx, &quoratev1.BeginMigrationRequest{
					RequestId: ids[i], Partition: ids[i], To: long("rack", 1), Note: long("note", i),
				}); err != nil {
					p.t.Error(err)
					return
				}
			}
		})
	}
	running.Wait()
	p.must("partition", "cutover", long("tank", largeMigrations))
	p.must("partition", "cutover", long("tank", largeMigrations-1))
}
