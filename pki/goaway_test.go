package pki

import (
	"context"
	"crypto/x509"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	plain "google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"quorate/testkit"
)

type wrappingListener struct {
	*bufconn.Listener
	wrap func(net.Conn) net.Conn
}

func (l wrappingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.wrap(conn), nil
}

func TestCallsMoveOffARetiringConnectionAndStreamsGoOn(t *testing.T) {
	for _, retiring := range []Use{AcceptedMember, DialledMember} {
		w := newWatched(t)
		peer, made := signed(t, "/member/m2", w.root, time.Hour), &atomic.Int64{}
		wrap := func(use Use, conn net.Conn) net.Conn {
			if use != retiring {
				return conn
			}
			made.Add(1)
			tracked := w.Track(conn, use)
			_ = tracked.Secured([]*x509.Certificate{peer.Certificate})
			return tracked.Draining(tracked)
		}
		server, service, listener := grpc.NewServer(), health.NewServer(), bufconn.Listen(1<<16)
		healthpb.RegisterHealthServer(server, service)
		go server.Serve(wrappingListener{listener, func(conn net.Conn) net.Conn { return wrap(AcceptedMember, conn) }})
		defer server.Stop()
		conn, err := grpc.NewClient("passthrough:///m2", grpc.WithTransportCredentials(plain.NewCredentials()), grpc.WithDisableRetry(),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
				conn, err := listener.DialContext(ctx)
				if err != nil {
					return nil, err
				}
				return wrap(DialledMember, conn), nil
			}))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		client := healthpb.NewHealthClient(conn)
		stream, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		w.renew()
		testkit.Eventually(t, "calls go over a new connection", func() bool {
			if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
				t.Fatalf("use %d: %v", retiring, err)
			}
			return made.Load() == 2
		})
		service.Shutdown()
		if answer, err := stream.Recv(); answer.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
			t.Errorf("use %d: the stream on the former connection: %v, %v", retiring, answer, err)
		}
	}
}

// FuzzFrames cuts a server's frames anywhere: there is room for another only between two of them,
// and not amid headers.
func FuzzFrames(f *testing.F) {
	for step := range uint8(12) {
		f.Add(step, uint16(step)*100)
	}
	f.Fuzz(func(t *testing.T, step uint8, size uint16) {
		var followed frames
		for _, frame := range []struct {
			kind, flags byte
			room        bool
		}{{4, 0, true}, {frameHeaders, 0, false}, {frameContinuation, 0, false}, {frameContinuation, flagEndHeaders, true}, {0, 0, true}} {
			rest := append([]byte{0, byte(size >> 8), byte(size), frame.kind, frame.flags, 0, 0, 0, 1}, strings.Repeat("\x01", int(size))...)
			for len(rest) > 0 {
				n := min(int(step)+1, len(rest))
				followed.pass(rest[:n])
				if rest = rest[n:]; followed.hasRoom() != (frame.room && len(rest) == 0) {
					t.Fatalf("%d bytes before the end of %v there is room: %v", len(rest), frame, followed.hasRoom())
				}
			}
		}
	})
}
