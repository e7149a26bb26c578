package rpc

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"quorate/node"
	"quorate/pki"
	"quorate/places"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// assertEnded checks that an upload was refused as exhausted, in words that name the limit.
func assertEnded(t *testing.T, u *upload, words string) {
	t.Helper()
	answer := u.answered()
	if exhausted := strings.HasPrefix(answer, "200 OK 8 ") || strings.HasPrefix(answer, "429 "); !exhausted || !strings.Contains(answer, words) {
		t.Errorf("answered %q, want a refusal with %q", answer, words)
	}
}

func assertNothingHeld(t *testing.T, s *Server) {
	t.Helper()
	if stats := s.intake.stats(); stats.bytes != 0 || stats.incomplete != 0 {
		t.Errorf("still counted: %+v", stats)
	}
}

func eachWayIn(t *testing.T, limits Limits, test func(*testing.T, *bubbled, wayIn)) {
	for _, way := range waysIn {
		t.Run(way.name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) { test(t, serveInBubble(t, limits), way) })
		})
	}
}

func TestSlowUploadsPassAndTricklesDoNot(t *testing.T) {
	eachWayIn(t, Limits{}, func(t *testing.T, b *bubbled, way wayIn) {
		slow, trickle, stalled := b.begin(t, way), b.begin(t, way), b.begin(t, way)
		body := way.body(320 << 10)
		stalled.send(body[:len(body)-1])
		// 1.3 KiB/s with pauses of 25 s, for more than four minutes.
		for i, piece := range slices.Collect(slices.Chunk(body, 32<<10)) {
			time.Sleep(25 * time.Second)
			slow.send(piece)
			if trickle.answered() == "" {
				trickle.send(body[i*10 : i*10+10])
			}
		}
		slow.Close()
		time.Sleep(time.Second)
		assertEnded(t, stalled, "paused")
		assertEnded(t, trickle, "bytes a second")
		if stats := b.intake.stats(); slow.answered() == "" || stats.ended != [excesses]uint64{excessTime: 2} {
			t.Errorf("the slow upload was answered %q; ended: %v", slow.answered(), stats.ended)
		}
		assertNothingHeld(t, b.Server)
	})
}

func TestIncompleteRequestsAreLimitedInNumber(t *testing.T) {
	eachWayIn(t, Limits{MaxIncomplete: 3}, func(t *testing.T, b *bubbled, way wayIn) {
		var uploads []*upload
		for i := range 4 {
			if i == 3 {
				uploads[0].send(way.body(100)[10:20]) // The oldest moves, so the second goes.
				synctest.Wait()
			}
			uploads = append(uploads, b.begin(t, way))
			uploads[i].send(way.body(100)[:10])
			synctest.Wait()
		}
		time.Sleep(time.Second)
		assertEnded(t, uploads[1], "incomplete requests")
		if n := unanswered(uploads); n != 3 {
			t.Errorf("%d are left", n)
		}
	})
}

// A unary call is not complete with its message, but with the end of its stream.
func TestCallsThatNeverEndAreEnded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := serveInBubble(t, Limits{})
		silent, open := b.begin(t, byUnary), b.begin(t, byUnary)
		open.send(paddedMessage(100))
		time.Sleep(34 * time.Second)
		assertEnded(t, silent, "paused")
		assertEnded(t, open, "paused")
	})
}

// padded gives a message a field that nobody knows.
func padded[M proto.Message](message M, size int) M {
	message.ProtoReflect().SetUnknown(paddedMessage(size)[prefixBytes:])
	return message
}

func TestStreamsGiveBytesBackAndMayBeSilent(t *testing.T) {
	n, _ := remembering()
	h := serve(t, Config{Node: n, Limits: Limits{MaxBytes: 300 << 10, MessageTimeout: time.Hour}})
	stream, err := quoratev1.NewPartitionServiceClient(h.dial(t, nil)).StreamResolve(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		question := &quoratev1.StreamResolveRequest{Request: &quoratev1.ResolveRequest{Partitions: []string{"p"}}}
		if err := stream.Send(padded(question, 100<<10)); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil {
			t.Fatalf("question %d: %v", i, err)
		}
		for range 2 * sweepsPerTimeout {
			h.intake.sweep()
		}
	}
	testkit.Eventually(t, "nothing is held", func() bool { return h.intake.stats() == intakeStats{} })
}

// Calls that are being served hold their bytes and are never ended. Small ones get by them.
func TestServedCallsCountAndSmallOnesPass(t *testing.T) {
	entered, leave := make(chan struct{}, 2), make(chan struct{})
	n := &scripted{
		read: func(context.Context) (node.View, error) {
			entered <- struct{}{}
			<-leave
			return node.View{}, context.Canceled
		},
		renew: func(context.Context, *quoratev1.RenewGateRequest) (*quoratev1.RenewGateResponse, error) {
			return &quoratev1.RenewGateResponse{}, nil
		},
		ready: func() error { return nil },
	}
	h := serve(t, Config{Node: n, Limits: Limits{MaxBytesPerCertificate: 204 << 10}})
	conn := h.dial(t, nil)
	ask := func(size int) error {
		_, err := quoratev1.NewTopologyServiceClient(conn).GetTopology(testContext(t), padded(&quoratev1.GetTopologyRequest{}, size))
		return err
	}
	served := make(chan error, 2)
	for range 2 {
		go func() { served <- ask(100 << 10) }()
		<-entered
	}
	assertRefused(t, ask(100<<10), codes.ResourceExhausted, ReasonTooManyBytes, "")
	renewal := &quoratev1.RenewGateRequest{Id: "p1", Session: strings.Repeat("s", 26)}
	if _, err := quoratev1.NewGateServiceClient(conn).RenewGate(testContext(t), padded(renewal, 3<<10)); err != nil {
		t.Errorf("a renewal on the same connection: %v", err)
	}
	client, base := h.httpClient(t, nil)
	if code, _ := get(t, client, base+"/readyz"); code != http.StatusOK {
		t.Errorf("a probe: %d", code)
	}
	close(leave)
	for range 2 {
		assertRefused(t, <-served, codes.Canceled, ReasonCanceled, "")
	}
	testkit.Eventually(t, "nothing is held", func() bool { return h.intake.stats().bytes == 0 })
}

// Over TLS and HTTP/2, with both ports in one count.
func TestWhoHoldsMostBytesMakesRoom(t *testing.T) {
	people := newSite(t)
	n, _ := remembering()
	h := serve(t, Config{Node: n, Credentials: people.member, Metrics: newMetrics(t), Limits: Limits{MaxBytes: 1 << 20, MessageTimeout: time.Hour}})
	hold := func(who *pki.Credentials, address string, way wayIn, size int) *upload {
		transport := &http.Transport{TLSClientConfig: who.ClientTLS(), ForceAttemptHTTP2: true}
		t.Cleanup(transport.CloseIdleConnections)
		before := h.intake.stats()
		u := beginUpload(t, &http.Client{Transport: transport}, "https://"+address, way)
		u.send(way.body(size + 100)[:size])
		testkit.Eventually(t, "it is counted", func() bool {
			now := h.intake.stats()
			return now.bytes >= before.bytes+size || now.ended != before.ended
		})
		return u
	}
	oldest := hold(people.operator, h.grpcAddress, byUnary, 100<<10)
	first, second := hold(people.viewer, h.httpAddress, byREST, 400<<10), hold(people.viewer, h.grpcAddress, byUnary, 400<<10)
	newest := hold(people.operator, h.httpAddress, byREST, 200<<10)
	testkit.Eventually(t, "the viewer's first is answered", func() bool { return first.answered() != "" })
	assertEnded(t, first, ReasonTooManyBytes)
	if n := unanswered([]*upload{oldest, second, newest}); n != 3 {
		t.Errorf("%d of the others are left", n)
	}
	assertMetric(t, h, people.viewer, `quorate_rpc_requests_rejected_total{cluster="demo",limit="requestBytes",node="m1"} 1`)
}

func assertMetric(t *testing.T, h *harness, who *pki.Credentials, line string) {
	t.Helper()
	client, base := h.httpClient(t, who)
	if _, body := get(t, client, base+"/metrics"); !strings.Contains(body, line) {
		t.Errorf("the metrics lack %s:\n%s", line, body)
	}
}

// awaitClosed reads until the server has closed a connection.
func awaitClosed(t *testing.T, conn net.Conn) {
	t.Helper()
	conn.SetReadDeadline(time.Now().Add(patience))
	if _, err := io.Copy(io.Discard, conn); err != nil && strings.Contains(err.Error(), "timeout") {
		t.Errorf("the connection stays: %v", err)
	}
}

func TestNewcomersPushOutSilentConnections(t *testing.T) {
	people := newSite(t)
	for name, c := range map[string]struct{ server, client *pki.Credentials }{"dev": {}, "TLS": {people.member, people.viewer}} {
		t.Run(name, func(t *testing.T) {
			n, _ := remembering()
			limits := Limits{MaxConnections: 4, MaxStrangers: 4, HandshakeTimeout: time.Hour, MessageTimeout: time.Hour}
			h := serve(t, Config{Node: n, Credentials: c.server, Metrics: newMetrics(t), Limits: limits})
			var silent []net.Conn
			for _, address := range slices.Repeat([]string{h.grpcAddress, h.httpAddress}, 4) {
				conn, err := net.Dial("tcp", address)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				silent = append(silent, conn)
			}
			mustRead(t, h.dial(t, c.client))
			assertMetric(t, h, c.client, `quorate_rpc_connections_rejected_total{cluster="demo",limit="unidentified",node="m1",port="http"} 1`)
			awaitClosed(t, silent[0])
			awaitClosed(t, silent[1])
		})
	}
}

func mustRead(t *testing.T, conn *grpc.ClientConn) {
	t.Helper()
	if _, err := quoratev1.NewPartitionServiceClient(conn).Resolve(testContext(t), &quoratev1.ResolveRequest{Partitions: []string{"p"}}); err != nil {
		t.Fatal(err)
	}
}

func TestHandshakesAreLimitedInTime(t *testing.T) {
	h := serve(t, Config{Node: &scripted{}, Limits: Limits{HandshakeTimeout: 10 * time.Millisecond, MessageTimeout: time.Hour}})
	for _, address := range []string{h.grpcAddress, h.httpAddress} {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		awaitClosed(t, conn)
	}
}

// Each limit of connections closes an idle one of the viewer, who has most, and leaves his stream.
func TestIdleConnectionsOfWhoHasMostMakeRoom(t *testing.T) {
	people := newSite(t)
	for reason, c := range map[places.Reason]struct {
		limits   Limits
		newcomer *pki.Credentials
	}{
		places.Connections: {Limits{MaxConnections: 2}, people.member},
		places.PerAddress:  {Limits{MaxConnectionsPerAddress: 2}, people.member},
		places.PerIdentity: {Limits{MaxConnectionsPerCertificate: 2}, people.viewer},
	} {
		t.Run(connectionLimits[reason], func(t *testing.T) {
			n, _ := remembering()
			h := serve(t, Config{Node: n, Credentials: people.member, Limits: c.limits})
			stream, err := quoratev1.NewPartitionServiceClient(h.dial(t, people.viewer)).StreamResolve(testContext(t))
			if err != nil {
				t.Fatal(err)
			}
			ask := func() {
				_ = stream.Send(&quoratev1.StreamResolveRequest{Request: &quoratev1.ResolveRequest{Partitions: []string{"p"}}})
				if _, err := stream.Recv(); err != nil {
					t.Fatal(err)
				}
			}
			ask()
			mustRead(t, h.dial(t, people.viewer))
			mustRead(t, h.dial(t, c.newcomer))
			ask()
			for _, who := range []*pki.Credentials{people.viewer, people.viewer, c.newcomer} {
				client, base := h.httpClient(t, who)
				if code, _ := get(t, client, base+"/readyz"); code != http.StatusOK {
					t.Errorf("a probe: %d", code)
				}
			}
			for port, stats := range h.connections() {
				if stats.Known != 2 || stats.Closed[reason] != 1 {
					t.Errorf("%s: %+v", port, stats)
				}
			}
		})
	}
}

// FuzzFrames checks that frames passes on what it reads, however that is cut, and that what it
// has counted is what the messages cost.
func FuzzFrames(f *testing.F) {
	f.Add([]byte("\x00\x00\x07\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x01x\x00"), uint8(3))
	f.Add([]byte("\x00\x00\x03\x00\x08\x00\x00\x00\x01\xff\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x03"), uint8(0))
	f.Fuzz(func(t *testing.T, sent []byte, step uint8) {
		limits := DefaultLimits()
		in := newIntake(&limits)
		near, far := net.Pipe()
		defer near.Close()
		go func() {
			_, _ = far.Write(sent)
			far.Close()
		}()
		conn := newFrames(near, places.NewTable(places.Limits{}).Admit(near), "a", in)
		conn.left = 0
		r := &grpcRequest{frames: conn, stream: 1}
		r.source, conn.calls[1] = r, r
		in.open(&r.request, "a")
		var got []byte
		for b := make([]byte, int(step)+1); ; {
			n, err := conn.Read(b)
			if got = append(got, b[:n]...); err != nil {
				break
			}
		}
		cost := r.messages.partial
		for _, c := range r.messages.costs {
			cost += c
		}
		if !strings.HasPrefix(string(sent), string(got)) || len(sent)-len(got) > frameHeaderBytes || cost != r.held {
			t.Errorf("read %x of %x; %d are held for messages of %d", got, sent, r.held, cost)
		}
	})
}
