package source

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"go.uber.org/goleak"

	"quorate/opcua/channel"
	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The group's indexes. That of the line does not fit the short form of a NodeId.
const (
	lineURI, line   = "urn:line", 300
	otherURI, other = "urn:other", 4
	lateURI, late   = "urn:late", 5
	ownIndex        = 3
)

func groupIndexes(_ context.Context, uris []string) ([]uint16, error) {
	known := map[string]uint16{OwnNamespace("plc"): ownIndex, lineURI: line, otherURI: other, lateURI: late}
	indexes := make([]uint16, len(uris))
	for i, uri := range uris {
		indexes[i] = known[uri]
	}
	return indexes, nil
}

// plc is a real server whose variables a test sets, and which it can freeze.
type plc struct {
	t       testing.TB
	address string
	uris    []string
	table   *space.Table
	space   *space.Space
	values  sync.Map // space.Key → *ua.DataValue
	frozen  atomic.Bool
	stop    func()
}

func freeAddress(t testing.TB) string { return fmt.Sprintf("127.0.0.1:%d", testkit.Ports(t)+1) }

// startPLC has the variable Level in each of its namespaces, with the URI as its value.
func startPLC(t testing.TB, address string, limits server.Limits, uris ...string) *plc {
	t.Helper()
	p := &plc{t: t, address: address, uris: append([]string{space.NamespaceUA, "urn:plc:" + address}, uris...), table: space.NewTable()}
	var err error
	if p.space, err = space.New(p.uris, p.table); err != nil {
		t.Fatal(err)
	}
	p.set(space.NumericKey(0, id.Server_NamespaceArray), p.uris)
	p.set(space.NumericKey(0, id.Server_ServerStatus_State), int32(ua.ServerStateRunning))
	p.set(space.NumericKey(0, id.Server_ServiceLevel), byte(255))
	if limits.MaxOperations > 0 {
		p.set(space.NumericKey(0, limitIDs[0]), uint32(limits.MaxOperations))
	}
	for _, uri := range p.uris[1:] {
		p.set(p.key(uri, "Level"), uri)
	}
	srv, err := server.New(server.Config{
		ApplicationURI: p.uris[1], ProductURI: "urn:plc", ApplicationName: "PLC", Space: p.space, Limits: limits,
		Offers: []channel.SecurityOffer{{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone}},
	})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(freezer{l, p}) })
	p.stop = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		_ = srv.Shutdown(ctx)
		serving.Wait()
	})
	t.Cleanup(p.stop)
	return p
}

func (p *plc) url() string { return "opc.tcp://" + p.address }

func (p *plc) index(uri string) uint16 { return uint16(slices.Index(p.uris, uri)) }

func (p *plc) key(uri, name string) space.Key { return space.StringKey(p.index(uri), name) }

func (p *plc) edit(change func(*space.Edit)) {
	if err := p.table.Edit(func(e *space.Edit) error { change(e); return nil }); err != nil {
		p.t.Fatal(err)
	}
}

// set gives a variable a value, and makes it if there is none.
func (p *plc) set(k space.Key, value any) {
	if _, known := p.values.Swap(k, &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(value)}); !known {
		p.edit(func(e *space.Edit) { e.Put(p.variable(k)) })
	}
	p.space.Changed(k)
}

func (p *plc) variable(k space.Key) *space.Node {
	return &space.Node{
		Key: k, Class: ua.NodeClassVariable, BrowseName: ua.QualifiedName{NamespaceIndex: k.Namespace(), Name: k.String()},
		DisplayName: space.Text(k.String()), TypeDefinition: space.NumericKey(0, id.BaseDataVariableType),
		DataType: space.NumericKey(0, id.BaseDataType), ValueRank: space.RankAny, AccessLevel: space.AccessCurrentRead,
		Value: func(space.ReadContext) *ua.DataValue {
			if v, ok := p.values.Load(k); ok {
				return v.(*ua.DataValue)
			}
			return &ua.DataValue{EncodingMask: ua.DataValueStatusCode, Status: ua.StatusBadNodeIDUnknown}
		},
	}
}

// freezer loses all that a frozen server writes.
type freezer struct {
	net.Listener
	p *plc
}

type frozenConn struct {
	net.Conn
	p *plc
}

func (f freezer) Accept() (net.Conn, error) {
	c, err := f.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return frozenConn{c, f.p}, nil
}

func (c frozenConn) Write(b []byte) (int, error) {
	if c.p.frozen.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// Time-outs: one for tests that wait for it or for signs of life, and one that never strikes.
const (
	brief   = 2 * time.Second
	patient = time.Minute
)

func open(t testing.TB, timeout time.Duration, urls ...string) *Source {
	s := Open(Config{ID: "plc", URLs: urls, Timeout: timeout, Indexes: groupIndexes})
	t.Cleanup(s.Close)
	return s
}

func connected(t testing.TB, timeout time.Duration, urls ...string) *Source {
	t.Helper()
	s := open(t, timeout, urls...)
	testkit.Eventually(t, "the source is connected", func() bool { return s.Status().Connected })
	return s
}

func tag(index uint16, name string) *ua.ReadValueID {
	return &ua.ReadValueID{NodeID: ua.NewStringNodeID(index, name), AttributeID: ua.AttributeIDValue}
}

// outcome is the value, or the status if that is Bad.
func outcome(v *ua.DataValue) any {
	if isBad(v.Status) {
		return v.Status
	}
	return valueOf(v)
}

func read(t testing.TB, s *Source, index uint16, name string) any {
	return outcome(s.Read(t.Context(), 0, []*ua.ReadValueID{tag(index, name)})[0])
}
