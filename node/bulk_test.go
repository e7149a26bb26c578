package node

import (
	"context"
	"testing"

	"google.golang.org/grpc/health/grpc_health_v1"

	peerv1 "quorate/proto/quorate/peer/v1"
	"quorate/testkit"
)

// callerTeller is a further service, which tells who calls it.
type callerTeller struct {
	grpc_health_v1.UnimplementedHealthServer
	callers chan Caller
}

func (c callerTeller) Check(ctx context.Context, _ *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	c.callers <- callerOf(ctx)
	return &grpc_health_v1.HealthCheckResponse{}, nil
}

func TestFurtherServicesHaveAConnectionOfTheirOwn(t *testing.T) {
	teller := callerTeller{callers: make(chan Caller, 1)}
	g := startGroup(t, 2, func(c *Config) {
		c.Transport.(*NetTransport).RegisterService(&grpc_health_v1.Health_ServiceDesc, teller)
	})
	g.ready()
	m1 := g.nodes["m1"]
	bulk, err := m1.Bulk("m2")
	if err != nil {
		t.Fatal(err)
	}
	peer, err := m1.cfg.Transport.(*NetTransport).peer("m2", g.members[1].RaftAddress)
	if err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the peer service is connected", func() bool {
		_, err := peer.client.Status(t.Context(), &peerv1.StatusRequest{})
		return err == nil
	})
	var callers []Caller
	for _, client := range []grpc_health_v1.HealthClient{grpc_health_v1.NewHealthClient(bulk), grpc_health_v1.NewHealthClient(peer.conn)} {
		if _, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err != nil {
			t.Fatal(err)
		}
		callers = append(callers, <-teller.callers)
	}
	if callers[0].Member != "m1" || callers[0].Conn == callers[1].Conn {
		t.Errorf("the calls came from %+v", callers)
	}
	if _, err := m1.Bulk("m3"); err == nil {
		t.Error("there is a connection to who is no member")
	}
}
