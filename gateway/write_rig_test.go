package gateway

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/gateway/plant"
	"quorate/gateway/source"
	"quorate/opcua/server"
	"quorate/opcua/session"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// writeIndex is the group's index for the tags.
const writeIndex = FirstIndex + 1

var byOperator = server.RemoteCaller{Identity: server.Identity{Name: "ada", Role: server.RoleOperator}, Address: "client:1"}

// writeRig is two servers in front of one source, whose right a test gives and takes.
type writeRig struct {
	t      testing.TB
	m1, m2 *writeMember
	url    string
	uri    string // of the tags' namespace

	mu     sync.Mutex
	landed []any
	// gate, if not nil, is called by each write at the plant before it takes effect.
	gate atomic.Pointer[func()]
}

type writeMember struct {
	*Writes
	g      *Gateway
	port   *grpc.Server
	conn   *grpc.ClientConn
	since  atomic.Pointer[time.Time] // nil without the right
	term   atomic.Uint64
	mu     sync.Mutex
	logged bytes.Buffer
	trail  []*quoratev1.AuditRecord
}

func (m *writeMember) Write(b []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.logged.Write(b)
}

func (m *writeMember) log() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.logged.String()
}

// give gives the right, as if that had been some time ago.
func (m *writeMember) give(ago time.Duration) {
	m.term.Add(1)
	m.since.Store(new(time.Now().Add(-ago)))
}

func (m *writeMember) take() { m.since.Store(nil) }

func (m *writeMember) hold() Hold {
	if since := m.since.Load(); since != nil {
		return Hold{Term: m.term.Load(), For: time.Since(*since)}
	}
	return Hold{}
}

func newWriteRig(t testing.TB, settings *quoratev1.Source) *writeRig {
	r := &writeRig{t: t, uri: plant.Namespace}
	p, err := plant.Start(plant.Config{Address: fmt.Sprint("127.0.0.1:", testkit.Ports(t)+1), Still: true, Written: func(_, _ string, value any) ua.StatusCode {
		if gate := r.gate.Load(); gate != nil {
			(*gate)()
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.landed = append(r.landed, value)
		return ua.StatusOK
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Stop() })
	r.url = p.URL()
	return r.start(settings)
}

func (r *writeRig) start(settings *quoratev1.Source) *writeRig {
	r.m1, r.m2 = r.member("m1"), r.member("m2")
	r.publish(settings)
	return r
}

func (r *writeRig) member(id string) *writeMember {
	m := &writeMember{port: grpc.NewServer(grpc.WaitForHandlers(true))}
	logger := slog.New(slog.NewTextHandler(m, nil))
	m.g = New(Config{
		Member: id, Logger: logger,
		Session: func(*quoratev1.Source) (session.Options, error) { return session.Options{Policy: "None"}, nil },
		Indexes: func(_ context.Context, _, _ string, uris []string) ([]uint16, error) {
			indexes := make([]uint16, len(uris))
			indexes[0], indexes[slices.Index(uris, r.uri)] = FirstIndex, writeIndex
			return indexes, nil
		},
	})
	m.Writes = NewWrites(m.port)
	m.Attach(WritesConfig{
		Gateway: m.g, Hold: m.hold, Audit: logger, Admit: func(context.Context) error { return nil },
		Trail: func(r *quoratev1.AuditRecord) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.trail = append(m.trail, r)
		},
		Peer: func(id string) (grpc.ClientConnInterface, error) {
			return map[string]*writeMember{"m1": r.m1, "m2": r.m2}[id].conn, nil
		},
	})
	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", testkit.Ports(r.t)+1))
	if err != nil {
		r.t.Fatal(err)
	}
	if m.conn, err = grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		r.t.Fatal(err)
	}
	go func() { _ = m.port.Serve(l) }()
	r.t.Cleanup(func() {
		m.Close()
		m.g.Close()
		m.port.Stop()
		_ = m.conn.Close()
	})
	return m
}

// publish applies settings at both servers. Their writeTime is one that never strikes, unless they
// have one.
func (r *writeRig) publish(settings *quoratev1.Source) {
	settings.Id, settings.Urls, settings.Timeout = "plc", []string{r.url}, durationpb.New(time.Minute)
	if settings.GetWriteTime() == nil {
		settings.WriteTime = durationpb.New(time.Minute)
	}
	set := &quoratev1.RedundantSet{Id: "line", Sources: []*quoratev1.Source{settings}, Servers: []*quoratev1.RedundantServer{{Member: "m1"}, {Member: "m2"}}}
	var table []*quoratev1.Namespace
	for i, uri := range []string{source.OwnNamespace("plc"), r.uri} {
		table = append(table, &quoratev1.Namespace{Index: uint32(FirstIndex + i), Uri: uri, Uses: []*quoratev1.NamespaceUse{{Set: "line", Source: "plc", Uri: uri}}})
	}
	for _, m := range []*writeMember{r.m1, r.m2} {
		m.g.Apply(set, table)
		testkit.Eventually(r.t, "the source is connected", func() bool { return m.g.links()[0].Status().Connected })
	}
}

func (r *writeRig) values() []any {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.landed)
}

func (r *writeRig) wantLanded(want ...int64) {
	r.t.Helper()
	if got := r.values(); !slices.EqualFunc(got, want, func(a any, b int64) bool { return a == b }) {
		r.t.Errorf("landed: %v, want %v", got, want)
	}
}

// holdUp has the next write wait at the plant, which closes arrived, until it is let go.
func (r *writeRig) holdUp() (arrived <-chan struct{}, letGo func()) {
	there, released := make(chan struct{}), make(chan struct{})
	r.gate.Store(new(func() {
		r.gate.Store(nil)
		close(there)
		<-released
	}))
	letGo = sync.OnceFunc(func() { close(released) })
	r.t.Cleanup(letGo)
	return there, letGo
}

func writeOf(index uint16, tag string, value any) *ua.WriteValue {
	return &ua.WriteValue{
		NodeID: ua.NewStringNodeID(index, tag), AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(value)},
	}
}

// count writes a number to the register, as a client that waits for so long.
func (m *writeMember) count(patience time.Duration, n int64) ua.StatusCode {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return m.Writes.Write(ctx, byOperator, []*ua.WriteValue{writeOf(writeIndex, "Line.Register", n)})[0]
}

// countLater does that on a goroutine.
func (m *writeMember) countLater(n int64) <-chan ua.StatusCode {
	result := make(chan ua.StatusCode, 1)
	go func() { result <- m.count(testkit.Patience, n) }()
	return result
}

func wantWritten(t testing.TB, got, want ua.StatusCode) {
	t.Helper()
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
