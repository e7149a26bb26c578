package leases

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// machine is a source on a state machine without raft.
type machine struct {
	t      *testing.T
	state  *fsm.State
	index  uint64
	events []*quoratev1.Event
	// dropped is the highest revision whose events are no longer kept.
	dropped uint64
}

func (m *machine) State() (*fsm.State, <-chan struct{}) { return m.state, make(chan struct{}) }

func (m *machine) EventsSince(revision uint64, visit func(*quoratev1.Event)) (uint64, bool) {
	if revision < m.dropped {
		return m.index, false
	}
	for _, e := range m.events {
		if e.GetRevision() > revision {
			visit(e)
		}
	}
	return m.index, true
}

// apply applies a command as an entry of its own.
func (m *machine) apply(c *logv1.Command) {
	m.t.Helper()
	m.index++
	outcomes, events, err := m.state.ApplyEntry(m.index, &logv1.Entry{Clock: m.index, Commands: []*logv1.Command{c}})
	if err != nil || outcomes[0].GetRefusal() != nil {
		m.t.Fatal(err, outcomes)
	}
	m.events = append(m.events, events...)
}

func publishCommand(request string, expected uint64) *logv1.Command {
	set := &quoratev1.RedundantSet{Id: "line-a", Mode: "WARM"}
	for i, role := range []string{fsm.RolePrimary, fsm.RoleBackup} {
		id := fmt.Sprint("m", i+1)
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: id, ApplicationUri: "urn:plant:" + id, EndpointUrl: "opc.tcp://" + id + ":4841", HealthUrl: "http://" + id + "/healthz", Role: role,
		})
	}
	return &logv1.Command{RequestId: request, Body: &logv1.Command_PublishTopology{PublishTopology: &logv1.PublishTopology{
		ExpectedGeneration: expected, Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}},
	}}}
}

// group is three real members with certificates, over loopback.
type group struct {
	t          *testing.T
	nodes      map[string]*Node
	transports map[string]*node.NetTransport
}

func startGroup(t *testing.T) *group {
	t.Helper()
	g := &group{t: t, nodes: map[string]*Node{}, transports: map[string]*node.NetTransport{}}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	must(pki.Init(dir, "plant"))
	var voters []node.BootstrapMember
	for _, id := range []string{"m1", "m2", "m3"} {
		cert, key, err := pki.Issue(dir, pki.IssueRequest{Member: id, Hosts: []string{"127.0.0.1"}})
		must(err)
		credentials, err := pki.Load(cert, key, filepath.Join(dir, pki.AuthorityFile))
		must(err)
		g.transports[id], err = node.Listen("127.0.0.1:0", "", credentials, nil)
		must(err)
		voters = append(voters, node.BootstrapMember{ID: id, RaftAddress: g.transports[id].Advertised()})
	}
	// These tests count on one leader throughout, also on a machine that stalls.
	steady := node.LAN
	steady.Heartbeat, steady.LeaderLease, steady.Election, steady.Confirm = 3*time.Second, 3*time.Second, 3*time.Second, 3*time.Second
	for id, transport := range g.transports {
		n, err := Open(node.Config{
			ID: id, DataDir: t.TempDir(), Bootstrap: voters, Transport: transport, Timing: steady,
			Announce: &logv1.AnnounceMember{CommandVersion: fsm.CommandVersion},
		})
		must(err)
		g.nodes[id] = n
		// The test's context has ended by then, so nobody hands over.
		t.Cleanup(func() { must(n.Shutdown(t.Context())) })
	}
	for id, n := range g.nodes {
		testkit.Eventually(t, id+" is ready", func() bool { return n.Ready() == nil && !n.Local().State.Unannounced() })
	}
	return g
}

// member returns the leader, or a follower.
func (g *group) member(leader bool) (found *Node) {
	g.t.Helper()
	testkit.Eventually(g.t, "such a member", func() bool {
		for _, found = range g.nodes {
			if found.IsLeader() == leader {
				return true
			}
		}
		return false
	})
	return found
}
