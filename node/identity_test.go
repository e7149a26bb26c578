package node

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/pki"
	peerv1 "quorate/proto/quorate/peer/v1"
	"quorate/testkit"
)

// pretender says a fixed Hello, and takes no notice of the answer.
type pretender struct {
	silentPeers
	hello *peerv1.Hello
}

func (p pretender) Hello(context.Context, string) (*peerv1.Hello, error) { return p.hello, nil }

func pretend(t *testing.T, creds Credentials, hello *peerv1.Hello) *NetTransport {
	t.Helper()
	tr, err := Listen("127.0.0.1:0", "", creds, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tr.Close() })
	if err := tr.Start(pretender{hello: hello}, WAN); err != nil {
		t.Fatal(err)
	}
	return tr
}

func stop(t *testing.T, n *Node) {
	t.Helper()
	if err := n.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// TestOnlyTodaysMembersSpeak uses the certificate of a removed member, on connections from before its removal and on new ones, and that of one that was never added.
func TestOnlyTodaysMembersSpeak(t *testing.T) {
	dir := t.TempDir()
	if err := pki.Init(dir, "plant"); err != nil {
		t.Fatal(err)
	}
	issue := func(id string) Credentials {
		return credentials(t, dir, pki.IssueRequest{Member: id, Hosts: []string{"127.0.0.1"}})
	}
	g := startGroupWith(t, 3, issue, nil)
	g.ready()
	n := g.nodes["m1"]
	as := func(id string) *peerv1.Hello {
		return &peerv1.Hello{Member: id, Group: n.Local().State.GroupID(), DataState: dataComplete}
	}
	askRaft := func(tr *NetTransport) error {
		request := &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
		return tr.RequestPreVote("m1", raft.ServerAddress(n.address()), request, &raft.RequestPreVoteResponse{})
	}
	open := pretend(t, g.creds["m3"], as("m3"))
	if err := askRaft(open); err != nil {
		t.Fatalf("as a member: %v", err)
	}
	testkit.Eventually(t, "m3 is removed", func() bool {
		_ = n.Remove(t.Context(), "m3")
		return n.removedAt("m3") != 0 && g.nodes["m2"].removedAt("m3") != 0
	})
	testkit.Eventually(t, "m3 ends", func() bool { return errors.Is(g.nodes["m3"].Ready(), ErrRemoved) })
	for name, c := range map[string]struct {
		tr   *NetTransport
		says string
	}{
		"connected before": {open, "m3 was removed"},
		"connected anew":   {pretend(t, g.creds["m3"], as("m3")), "m3 was removed"},
		"another's name":   {pretend(t, g.creds["m3"], as("m2")), "Unavailable"},
		"never added":      {pretend(t, issue("m9"), as("m9")), "is no member"},
	} {
		if name != "never added" && askRaft(c.tr) == nil {
			t.Errorf("%s: raft answers", name)
		}
		leader := g.leader()
		peer, err := c.tr.Peer(leader.ID(), leader.address())
		if err != nil {
			t.Fatal(err)
		}
		_, proposed := peer.Propose(t.Context(), &peerv1.ProposeRequest{Command: publishCommand("r1", 0)})
		_, added := peer.ChangeMembership(t.Context(), &peerv1.ChangeMembershipRequest{
			Change: &peerv1.ChangeMembershipRequest_AddLearner{AddLearner: &peerv1.Learner{Id: "m3", RaftAddress: c.tr.Advertised()}},
		})
		if !strings.Contains(fmt.Sprint(proposed), c.says) || !strings.Contains(fmt.Sprint(added), c.says) {
			t.Errorf("%s: it proposes: %v; it adds itself: %v", name, proposed, added)
		}
	}
}

func TestForwardedChangeNamesItsMember(t *testing.T) {
	g := startSecuredGroup(t)
	cmd := publishCommand("r1", 0)
	cmd.Actor.Via = "somebody-else"
	testkit.Eventually(t, "the change is forwarded", func() bool {
		follower := g.follower()
		peer, err := follower.leaderPeer("propose")
		if err != nil {
			return false
		}
		cmd.RequestId, cmd.GetPublishTopology().ExpectedGeneration = randomID(), follower.Local().State.CurrentGeneration().GetNumber()
		resp, _ := peer.Propose(t.Context(), &peerv1.ProposeRequest{Command: cmd})
		actor := resp.GetOutcome().GetGenerationPublished().GetActor()
		if actor != nil && actor.GetVia() != follower.ID() {
			t.Errorf("%s forwarded it for %v", follower.ID(), actor)
		}
		return actor != nil
	})
}

// TestCopyAtAnotherAddress calls nobody, and is taken for the member only when the original is gone.
func TestCopyAtAnotherAddress(t *testing.T) {
	g := startGroup(t, 3, nil)
	g.ready()
	stop(t, g.nodes["m3"])
	cfg := g.configs["m3"]
	cfg.DataDir = filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(cfg.DataDir, os.DirFS(g.configs["m3"].DataDir)); err != nil {
		t.Fatal(err)
	}
	original := g.restart("m3")
	tr, err := Listen("127.0.0.1:0", "", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Transport = tr
	if g.nodes["copy"], err = Open(cfg); err != nil {
		t.Fatal(err)
	}
	twin := g.nodes["copy"]
	if members := twin.askAll(t.Context()); members[0].Reachable || members[2].DataState != dataMoved || len(twin.met()) > 0 {
		t.Errorf("the copy sees %v", members)
	}
	move := func() error { return g.nodes["m1"].AddLearner(t.Context(), "m3", tr.Advertised()) }
	testkit.Eventually(t, "it is refused", func() bool { return strings.Contains(fmt.Sprint(move()), "m3 still runs") })
	stop(t, original)
	testkit.Eventually(t, "it is a voter at its address", func() bool {
		_ = move()
		m, _ := twin.Local().State.Member("m3")
		return twin.Ready() == nil && m.GetVoter() && m.GetRaftAddress() == tr.Advertised()
	})
}

// TestHeldBackGroupGetsItsIDLater is what an upgrade does.
func TestHeldBackGroupGetsItsIDLater(t *testing.T) {
	g := startGroup(t, 3, func(c *Config) {
		if c.ID == "m3" {
			c.Announce.CommandVersion = fsm.GroupVersion - 1
		}
	})
	g.ready()
	g.leader().setGroupID(t.Context())
	if id, _ := g.leader().group(); id != "" {
		t.Fatalf("the group has the id %s, which m3 can't apply", id)
	}
	stop(t, g.nodes["m3"])
	g.configs["m3"].Announce.CommandVersion = fsm.GroupVersion
	g.restart("m3")
	for _, n := range g.nodes {
		testkit.Eventually(t, "the id is in the data directory", func() bool {
			saved := n.identity.get()
			return saved.GetUpgraded() && saved.GetGroup() == g.nodes["m1"].Local().State.GroupID()
		})
	}
	if err := g.nodes["m1"].admit(Caller{Member: "m3"}); !strings.Contains(fmt.Sprint(err), "upgrade it") {
		t.Errorf("a version without the handshake: %v", err)
	}
}

func TestMissingLogIsNoFirstStart(t *testing.T) {
	g := startGroup(t, 1, nil)
	stop(t, g.leader())
	if err := os.Remove(filepath.Join(g.configs["m1"].DataDir, "log.db")); err != nil {
		t.Fatal(err)
	}
	if state := g.restart("m1").dataState(); state != dataBehind {
		t.Errorf("it is %v", state)
	}
}

func TestIdentityIsChecked(t *testing.T) {
	stable := raft.NewInmemStore()
	if _, err := openIdentity(stable, "m1", "a:1"); err != nil {
		t.Fatal(err)
	}
	if _, err := openIdentity(stable, "m2", "a:1"); !strings.Contains(fmt.Sprint(err), "that of member m1") {
		t.Errorf("another's directory: %v", err)
	}
	whole, _ := stable.Get([]byte(identityKey))
	for i := range whole {
		flipped := bytes.Clone(whole)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{flipped, whole[:max(i, 1)]} {
			stable.Set([]byte(identityKey), damaged)
			if _, err := openIdentity(stable, "m1", "a:1"); !strings.Contains(fmt.Sprint(err), "damaged") {
				t.Errorf("%q: %v", damaged, err)
			}
		}
	}
}

// TestVersionWithoutHandshake calls a port that answers as such a version does, and one whose connections merely break.
func TestVersionWithoutHandshake(t *testing.T) {
	for answer, older := range map[byte]bool{streamLife: true, streamHello: false} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var serving sync.WaitGroup
		serving.Go(func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				if kind, _ := readByte(conn); kind == streamLife {
					conn.Write([]byte{answer})
				}
				conn.Close()
			}
		})
		if hello, err := listen(t, nil).Handshake(t.Context(), "m2", l.Addr().String()); hello != nil || (err == nil) != older {
			t.Errorf("a liveness connection that says %c: %v, %v", answer, hello, err)
		}
		l.Close()
		serving.Wait()
	}
}

func TestHelloIsBounded(t *testing.T) {
	if _, err := readHello(bytes.NewReader(binary.BigEndian.AppendUint32(nil, maxHelloBytes+1))); !strings.Contains(fmt.Sprint(err), "more than") {
		t.Error(err)
	}
}

func FuzzHello(f *testing.F) {
	seed, _ := appendHello(nil, &peerv1.Hello{Member: "m1", Group: "g", Configuration: map[string]bool{"m1": true}})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, b []byte) {
		hello, err := readHello(bytes.NewReader(b))
		if err != nil || proto.Size(hello) > maxHelloBytes {
			return
		}
		written, _ := appendHello(nil, hello)
		if again, err := readHello(bytes.NewReader(written)); err != nil || !proto.Equal(hello, again) {
			t.Errorf("%v became %v: %v", hello, again, err)
		}
	})
}
