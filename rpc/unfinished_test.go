package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/encoding/protowire"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// wayIn is one of the ways by which a request reaches a member.
type wayIn struct {
	name, path, contentType string
	// body is a valid request of about so many bytes.
	body func(size int) []byte
}

func (w wayIn) grpc() bool { return w.contentType == "application/grpc" }

var (
	byUnary  = wayIn{"unary", quoratev1.TopologyService_GetTopology_FullMethodName, "application/grpc", paddedMessage}
	byStream = wayIn{"stream", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "application/grpc", paddedMessage}
	byWatch  = wayIn{"watch", "/grpc.health.v1.Health/Watch", "application/grpc", paddedMessage}
	byREST   = wayIn{"REST", "/v1/topology:plan", "application/json", func(size int) []byte { return []byte(strings.Repeat(" ", size-2) + "{}") }}
	byForm   = wayIn{"form", PagePath + "form", "application/x-www-form-urlencoded", func(size int) []byte { return []byte("a=" + strings.Repeat("x", size-2)) }}
	waysIn   = []wayIn{byUnary, byStream, byWatch, byREST, byForm}
)

// paddedMessage is a message of any type, with its prefix: it has one field that no type knows.
func paddedMessage(size int) []byte {
	message := protowire.AppendBytes(protowire.AppendTag(nil, 9999, protowire.BytesType), make([]byte, size-16))
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
}

// formPage reads forms.
type formPage struct{}

func (formPage) ServePage(w http.ResponseWriter, r *http.Request, _ pki.Identity) {
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

// bubbled is a server whose ports are in memory, for virtual time.
type bubbled struct {
	*Server
	grpcClient, httpClient *http.Client
}

func serveInBubble(t *testing.T, limits Limits) *bubbled {
	t.Helper()
	n, _ := remembering()
	s, err := New(Config{Node: n, Page: formPage{}, Limits: limits, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	listen := func(serve func(net.Listener) error, http2 bool) *http.Client {
		listener := bufconn.Listen(64 << 10)
		running.Go(func() { _ = serve(listener) })
		transport := &http.Transport{
			Protocols:   new(http.Protocols),
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
		}
		transport.Protocols.SetUnencryptedHTTP2(http2)
		transport.Protocols.SetHTTP1(!http2)
		return &http.Client{Transport: transport}
	}
	b := &bubbled{s, listen(s.ServeGRPC, true), listen(s.ServeHTTP, false)}
	t.Cleanup(func() {
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		running.Wait()
		time.Sleep(time.Second) // An HTTP server lingers on a connection that it has closed.
	})
	return b
}

// upload is a request whose body the test sends as it likes.
type upload struct {
	*io.PipeWriter
	// answer is set when it has come: the HTTP status, gRPC's status and message, and a REST body.
	answer atomic.Pointer[string]
}

func (b *bubbled) begin(t *testing.T, way wayIn) *upload {
	if way.grpc() {
		return beginUpload(t, b.grpcClient, "http://127.0.0.1", way)
	}
	return beginUpload(t, b.httpClient, "http://127.0.0.1", way)
}

func beginUpload(t *testing.T, client *http.Client, base string, way wayIn) *upload {
	t.Helper()
	body, writer := io.Pipe()
	u := &upload{PipeWriter: writer}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, base+way.path, body)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", way.contentType)
	context.AfterFunc(t.Context(), func() { writer.CloseWithError(context.Canceled) })
	go func() {
		response, err := client.Do(request)
		if err != nil {
			u.answer.Store(new(err.Error()))
			return
		}
		defer response.Body.Close()
		answer := response.Status + " " + response.Header.Get("Grpc-Status") + " " + response.Header.Get("Grpc-Message")
		if !way.grpc() {
			text, _ := io.ReadAll(response.Body)
			answer += string(text)
		}
		u.answer.Store(&answer)
	}()
	return u
}

// send writes for as long as the server takes it.
func (u *upload) send(b []byte) { _, _ = io.Copy(u, bytes.NewReader(b)) }

func (u *upload) answered() string {
	if answer := u.answer.Load(); answer != nil {
		return *answer
	}
	return ""
}

func unanswered(uploads []*upload) (n int) {
	for _, u := range uploads {
		if u.answered() == "" {
			n++
		}
	}
	return n
}

// TestUnfinishedRequestsAreBounded sends 64 requests of 1 MiB without their last byte, to a server
// with the default limits.
func TestUnfinishedRequestsAreBounded(t *testing.T) {
	for _, way := range waysIn {
		t.Run(way.name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := serveInBubble(t, Limits{})
				body := way.body(1 << 20)
				var uploads []*upload
				for range 64 {
					u := b.begin(t, way)
					u.send(body[:len(body)-1])
					uploads = append(uploads, u)
				}
				time.Sleep(time.Second)
				if n := unanswered(uploads); n > 48 || n < 40 {
					t.Errorf("%d MiB are held for one caller, want up to 48", n)
				}
				time.Sleep(69 * time.Second)
				synctest.Wait()
				if n := unanswered(uploads); n > 0 {
					t.Errorf("%d MiB are held after 70 s", n)
				}
			})
		})
	}
}
