package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"quorate/gateway/plant"
	"quorate/gateway/source"
	"quorate/opcua/session"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// tunnelPair is two gateways, each in front of a plant of its own.
type tunnelPair struct {
	gateways map[string]*Gateway
	plants   map[string]*plant.Plant
	conns    map[string]*grpc.ClientConn
	ports    map[string]string
	// stranger makes every caller one that is no member.
	stranger atomic.Bool
}

func newTunnelPair(t *testing.T) *tunnelPair {
	p := &tunnelPair{gateways: map[string]*Gateway{}, plants: map[string]*plant.Plant{}, conns: map[string]*grpc.ClientConn{}, ports: map[string]string{}}
	base := testkit.Ports(t)
	for i, member := range []string{"m1", "m2"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		port := grpc.NewServer()
		g := New(Config{
			Member: member, Logger: slog.New(slog.DiscardHandler),
			Session: func(*quoratev1.Source) (session.Options, error) { return session.Options{}, nil },
			Indexes: func(context.Context, string, string, []string) ([]uint16, error) {
				return []uint16{FirstIndex, FirstIndex + 1}, nil
			},
			Tunnels: NewTunnels(port, func(to string) (grpc.ClientConnInterface, error) { return p.conns[to], nil }, p.admit),
		})
		go func() { _ = port.Serve(listener) }()
		t.Cleanup(func() {
			g.Close()
			port.GracefulStop() // It returns only if the tunnels have ended with the gateway.
			_ = conn.Close()
		})
		p.gateways[member], p.conns[member], p.ports[member] = g, conn, fmt.Sprintf("127.0.0.1:%d", base+1+i)
		p.plants[member] = stillPlant(t, p.ports[member])
	}
	return p
}

func (p *tunnelPair) admit(context.Context) error {
	if p.stranger.Load() {
		return status.Error(codes.PermissionDenied, "no member")
	}
	return nil
}

func (p *tunnelPair) publish(t *testing.T, through string) {
	settings := &quoratev1.Source{Id: "plc", Through: through}
	set := &quoratev1.RedundantSet{Id: "line", Sources: []*quoratev1.Source{settings}}
	for member, plant := range p.plants {
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{Member: member})
		settings.Members = append(settings.Members, &quoratev1.SourceOfMember{Member: member, Urls: []string{plant.URL()}})
	}
	for member, g := range p.gateways {
		g.Apply(set, nil)
		p.await(t, member, member)
	}
}

// await waits until a member is connected to the plant of another one, or to its own.
func (p *tunnelPair) await(t *testing.T, member, plant string) {
	t.Helper()
	testkit.Eventually(t, member+" is connected to the plant of "+plant, func() bool {
		s := p.gateways[member].links()[0].Status()
		return s.Connected && s.URL == p.plants[plant].URL() && s.Relayed == (member != plant)
	})
}

func TestALostSourceIsTakenThroughThePeerUntilItIsBack(t *testing.T) {
	p := newTunnelPair(t)
	p.publish(t, throughPeer)
	g := p.gateways["m1"]
	if reach := g.Reach(); len(reach) != 1 || !reach[0].GetReached() || g.Answers(t.Context(), "other") {
		t.Errorf("at first it reaches %v", reach)
	}
	_ = p.plants["m1"].Stop()
	p.await(t, "m1", "m2")
	if answers, reach := g.Answers(t.Context(), "plc"), g.Reach(); !answers || reach[0].GetReached() {
		t.Errorf("through the peer the source answers: %t, and it reaches %v", answers, reach)
	}
	_, err := source.Call[*ua.WriteResponse](t.Context(), g.links()[0].Source, &ua.WriteRequest{})
	if !errors.Is(err, ua.StatusBadNoCommunication) {
		t.Errorf("a write through the peer: %v", err)
	}
	if _, err := g.links()[0].OpenWriter(t.Context(), source.Fence{Open: func() bool { return true }}); !errors.Is(err, ua.StatusBadNoCommunication) {
		t.Errorf("a writer at the peer's source: %v", err)
	}

	p.plants["m1"] = stillPlant(t, p.ports["m1"])
	p.await(t, "m1", "m1")
	testkit.Eventually(t, "the tunnel has ended", func() bool { return p.gateways["m2"].cfg.Tunnels.open.Load() == 0 })

	_ = p.plants["m1"].Stop()
	p.await(t, "m1", "m2")
	p.gateways["m2"].Close()
	testkit.Eventually(t, "the source is lost", func() bool { return !g.links()[0].Status().Connected })
	if g.Answers(t.Context(), "plc") {
		t.Error("a source that is lost answers")
	}
}

func TestATunnelLeadsToThePeersSourceOnly(t *testing.T) {
	p := newTunnelPair(t)
	expect := func(what string, want codes.Code, set, url string) {
		t.Helper()
		stream, err := peerv1.NewTunnelServiceClient(p.conns["m2"]).Carry(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		// A plant answers this with an error of its own, which is data.
		_ = stream.Send(&peerv1.CarryRequest{Way: &peerv1.FindWayRequest{Set: set, Source: "plc"}, Url: url})
		_ = stream.Send(&peerv1.CarryRequest{Data: []byte("this is no Hello")})
		if _, err := stream.Recv(); status.Code(err) != want {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
	own := p.plants["m2"].URL()
	p.publish(t, "")
	expect("without through", codes.FailedPrecondition, "line", own)
	p.publish(t, throughPeer)
	expect("its own URL", codes.OK, "line", own)
	expect("another URL", codes.FailedPrecondition, "line", p.plants["m1"].URL())
	expect("another set", codes.FailedPrecondition, "other", own)
	p.gateways["m2"].cfg.Tunnels.open.Add(MaxTunnels)
	expect("too many", codes.ResourceExhausted, "line", own)
	p.stranger.Store(true)
	expect("no member", codes.PermissionDenied, "line", own)
}
