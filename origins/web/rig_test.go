package web

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"quorate/origins"
	"quorate/origins/cache"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// old is a time at which a file has long settled. A bubble begins in 2000.
var old = time.Date(1999, 6, 1, 12, 0, 0, 0, time.UTC)

const (
	mib = 1 << 20
	// forgotten is longer than the tree believes what an origin said.
	forgotten = 6 * time.Second
)

// rig serves a tree over the origins a and b, of which a is preferred.
type rig struct {
	testing.TB
	a, b   *faulty.Driver
	pins   map[string]string
	role   pki.Role
	base   string
	client *http.Client
	// served gets a value when a handler has ended.
	served chan struct{}
}

// inRig runs a test in virtual time, over HTTP/1.1 and over HTTP/2.
func inRig(t *testing.T, test func(*rig)) {
	for _, protocol := range []string{"http1", "http2"} {
		t.Run(protocol, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				test(newRig(t, protocol))
			})
		})
	}
}

// pipes is a listener in memory. That of gRPC would do, but a deadline that net/http has lifted may
// still strike there.
type pipes chan net.Conn

func (p pipes) Addr() net.Addr { return &net.UnixAddr{Name: "member.test"} }
func (p pipes) Close() error   { close(p); return nil }

func (p pipes) Accept() (net.Conn, error) {
	if conn, ok := <-p; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	p <- server
	return client, nil
}

func newRig(t testing.TB, protocol string) *rig {
	l := make(pipes)
	r := &rig{
		TB: t, a: faulty.New(), b: faulty.New(), pins: map[string]string{}, role: pki.RoleOperator,
		base: "http://" + l.Addr().String(), served: make(chan struct{}, 1),
	}
	store, err := cache.Open(cache.Config{Dir: t.TempDir(), ContentBytes: 64 * mib, MetadataBytes: 8 * mib})
	r.must(err)
	tree := origins.New(origins.Config{Member: "m1", Cache: store, Open: func(o *quoratev1.Origin) (driver.Driver, error) {
		return map[string]driver.Driver{"a": r.a, "b": r.b}[o.GetId()], nil
	}})
	registry := origins.Registry{Pin: func(path string) string { return r.pins[path] }}
	for i, id := range []string{"a", "b"} {
		registry.Origins = append(registry.Origins, &quoratev1.Origin{
			Id: id, Type: "sftp", Priority: new(uint32(i)), Enabled: new(true), Place: "/", Role: "operator",
		})
	}
	tree.Apply(registry)
	r.must(tree.Check(t.Context(), ""))

	serve, mux := New(tree), http.NewServeMux()
	mux.HandleFunc("GET /files/", func(w http.ResponseWriter, request *http.Request) {
		defer func() {
			select {
			case r.served <- struct{}{}:
			default:
			}
		}()
		serve(w, request, pki.Identity{Role: r.role})
	})
	var protocols http.Protocols
	protocols.SetHTTP1(protocol == "http1")
	protocols.SetUnencryptedHTTP2(protocol == "http2")
	server := &http.Server{Handler: mux, Protocols: &protocols, ReadTimeout: 10 * time.Second, WriteTimeout: 10 * time.Second, IdleTimeout: time.Hour}
	go server.Serve(l)
	r.client = &http.Client{
		Transport:     &http.Transport{DialContext: l.dial, Protocols: &protocols, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	t.Cleanup(func() {
		r.client.CloseIdleConnections()
		server.Close()
		tree.Close()
		store.Close()
	})
	return r
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// wait lets virtual time pass.
func (r *rig) wait(d time.Duration) { time.Sleep(d) }

func content(seed byte, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

// ask sends a request with pairs of headers, and leaves the body to be read.
func (r *rig) ask(method, path string, headers ...string) *http.Response {
	r.Helper()
	request, err := http.NewRequestWithContext(r.Context(), method, r.base+path, nil)
	r.must(err)
	for i := 0; i < len(headers); i += 2 {
		request.Header.Add(headers[i], headers[i+1])
	}
	response, err := r.client.Do(request)
	r.must(err)
	r.Cleanup(func() { response.Body.Close() })
	return response
}

// answer is a whole answer.
type answer struct {
	*rig
	*http.Response
	body string
}

// get checks the status of the answer.
func (r *rig) get(status int, path string, headers ...string) answer {
	r.Helper()
	response := r.ask(http.MethodGet, path, headers...)
	body, err := io.ReadAll(response.Body)
	r.must(err)
	if response.StatusCode != status {
		r.Errorf("%s with %q: got %s, want %d: %.200q", path, headers, response.Status, status, body)
	}
	return answer{r, response, string(body)}
}

func (a answer) is(body string) answer {
	a.Helper()
	if a.body != body {
		a.Errorf("%s: got %d bytes %.40q, want %d bytes %.40q", a.Request.URL, len(a.body), a.body, len(body), body)
	}
	return a
}

func (a answer) says(texts ...string) answer {
	a.Helper()
	for _, text := range texts {
		if !strings.Contains(a.body, text) {
			a.Errorf("%s lacks %q:\n%.4000s", a.Request.URL, text, a.body)
		}
	}
	return a
}

func (a answer) lacks(text string) answer {
	a.Helper()
	if strings.Contains(a.body, text) {
		a.Errorf("%s has %q", a.Request.URL, text)
	}
	return a
}

// has checks pairs of headers.
func (a answer) has(headers ...string) answer {
	a.Helper()
	for i := 0; i < len(headers); i += 2 {
		if got := a.Header.Get(headers[i]); got != headers[i+1] {
			a.Errorf("%s: %s is %q, want %q", a.Request.URL, headers[i], got, headers[i+1])
		}
	}
	return a
}

func (a answer) tag() string { return a.Header.Get("ETag") }
