package gateway

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"

	"quorate/opcua/server"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// The values of a source's writes, but for the default, forward.
const (
	writesPrimary = "primary"
	writesAny     = "any"
	writesOff     = "off"
)

// maxWritePatience bounds a request whose context has no deadline.
const maxWritePatience = time.Minute

// statusNoRight is the result of a write that no server with the right has taken.
var statusNoRight = ua.StatusBadInvalidState

// errNoRight says that this server has no right, or has lost it before it sent anything.
var errNoRight = errors.New("this server doesn't have the right")

// WritesConfig is what Writes need. Only Guard may be nil.
type WritesConfig struct {
	Gateway *Gateway
	// Hold says whether this server has the right at this moment. It takes no lock.
	Hold func() Hold
	// Peer returns a connection to another member, and Admit says why a caller is none.
	Peer  func(member string) (grpc.ClientConnInterface, error)
	Admit func(context.Context) error
	// Guard has another process abort a socket when the right runs out.
	Guard func(*net.TCPConn) (release func())
	// Audit gets a line, and Trail a record, for each operation on a source that has auditWrites.
	Audit *slog.Logger
	Trail func(*quoratev1.AuditRecord)
}

// Writes brings the writes and method calls of clients to the sources, from one server of the set at
// a time (DESIGN.md). Make it with NewWrites, Attach it before it is used, and end it with Close.
type Writes struct {
	cfg      WritesConfig
	attached chan struct{}
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	running  sync.WaitGroup

	mu          sync.Mutex
	doors       map[string]*door // by source
	unsubscribe func()
}

// NewWrites registers the service by which other members pass writes on. They wait for Attach.
func NewWrites(port grpc.ServiceRegistrar) *Writes {
	w := &Writes{attached: make(chan struct{}), doors: map[string]*door{}, unsubscribe: func() {}}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	peerv1.RegisterWriteServiceServer(port, writeService{w: w})
	return w
}

// Attach gives it its member, once.
func (w *Writes) Attach(cfg WritesConfig) {
	w.cfg = cfg
	w.unsubscribe = cfg.Gateway.Subscribe(w.noteSources)
	w.noteSources()
	close(w.attached)
}

// Close refuses further writes, and ends the connections that carried them.
func (w *Writes) Close() {
	w.unsubscribe()
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.running.Wait()
}

// order is the operations of one request that go to one source: writes or calls.
type order struct {
	link    *link
	by      server.RemoteCaller
	through string // the member that the client has asked
	writes  []*ua.WriteValue
	calls   []*ua.CallMethodRequest
}

// results has one result for each operation of an order. Those of writes are statuses alone.
type results = []*ua.CallMethodResult

func (o *order) size() int { return len(o.writes) + len(o.calls) }

// request is that of some of its operations.
func (o *order) request(from, to int) ua.Request {
	if len(o.calls) > 0 {
		return &ua.CallRequest{RequestHeader: &ua.RequestHeader{}, MethodsToCall: o.calls[from:to]}
	}
	return &ua.WriteRequest{RequestHeader: &ua.RequestHeader{}, NodesToWrite: o.writes[from:to]}
}

// refusal says why no server would carry it out, and is Good if one would.
func (o *order) refusal() ua.StatusCode {
	switch {
	case o.by.Role < server.RoleOperator:
		return ua.StatusBadUserAccessDenied
	case o.link.settings.GetWrites() != writesOff:
		return ua.StatusOK
	case len(o.calls) > 0:
		return ua.StatusBadNotExecutable
	}
	return ua.StatusBadNotWritable
}

func allWith(status ua.StatusCode, n int) results {
	all := make(results, n)
	for i := range all {
		all[i] = &ua.CallMethodResult{StatusCode: status}
	}
	return all
}

// Write implements server.RemoteWriter.
func (w *Writes) Write(ctx context.Context, by server.RemoteCaller, values []*ua.WriteValue) []ua.StatusCode {
	statuses := make([]ua.StatusCode, len(values))
	for i, r := range w.divide(ctx, by, len(values), func(i int) *ua.NodeID { return values[i].NodeID },
		func(o *order, i int) { o.writes = append(o.writes, values[i]) }) {
		statuses[i] = r.StatusCode
	}
	return statuses
}

// Call implements server.RemoteWriter.
func (w *Writes) Call(ctx context.Context, by server.RemoteCaller, methods []*ua.CallMethodRequest) []*ua.CallMethodResult {
	return w.divide(ctx, by, len(methods), func(i int) *ua.NodeID { return methods[i].ObjectID },
		func(o *order, i int) { o.calls = append(o.calls, methods[i]) })
}

// divide makes an order for each source that n operations name, and carries all out side by side.
func (w *Writes) divide(ctx context.Context, by server.RemoteCaller, n int, node func(int) *ua.NodeID, add func(*order, int)) results {
	// The client is to hear what became of its request before it gives up.
	patience := maxWritePatience
	if deadline, ok := ctx.Deadline(); ok {
		patience = time.Until(deadline) / 10 * 9
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	all := allWith(ua.StatusBadNodeIDUnknown, n)
	orders, places := map[*link]*order{}, map[*link][]int{}
	for i := range n {
		l := w.cfg.Gateway.route(node(i).Namespace())
		if l == nil {
			continue
		}
		if orders[l] == nil {
			orders[l] = &order{link: l, by: by, through: w.cfg.Gateway.cfg.Member}
		}
		add(orders[l], i)
		places[l] = append(places[l], i)
	}
	var carrying sync.WaitGroup
	for l, o := range orders {
		carry := func() {
			for i, r := range w.carry(ctx, o) {
				all[places[l][i]] = r
			}
		}
		if len(orders) == 1 {
			carry()
		} else {
			carrying.Go(carry)
		}
	}
	carrying.Wait()
	return all
}

// carry has an order of a client carried out, here or by another server. It goes elsewhere only
// while nothing of it can have reached the source.
func (w *Writes) carry(ctx context.Context, o *order) results {
	if status := o.refusal(); status != ua.StatusOK {
		return w.fail(o, status)
	}
	for ctx.Err() == nil && w.ctx.Err() == nil {
		if done, err := w.carryHere(ctx, o); err == nil {
			return done
		}
		if o.link.settings.GetWrites() == writesPrimary {
			break
		}
		if done := w.forward(ctx, o); done != nil {
			return done
		}
	}
	return w.fail(o, statusNoRight)
}

// fail ends an order for which there is no answer of the source.
func (w *Writes) fail(o *order, status ua.StatusCode) results {
	done := allWith(status, o.size())
	w.audit(o, nil, done)
	return done
}
