package server

import (
	"context"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// Remote is the nodes that other servers hold. Its methods are called by many goroutines. Those
// with a context return when it ends, give one result for each operation, tell failures by
// statuses, and modify no argument. The others must be cheap, and wait for nothing.
type Remote interface {
	// Owns reports whether a key has the form of a remote node.
	Owns(k space.Key) bool
	// Holder names the server that has a namespace, or is empty. Requests are bounded, and kept in
	// order, holder by holder, so that a slow one is in the way of no other.
	Holder(namespace uint16) string
	// Cached returns a value that is known and at most maxAge milliseconds old, or nil.
	Cached(node *ua.ReadValueID, maxAge float64) *ua.DataValue
	// Read returns values with the timestamps that they have. They are not modified.
	Read(ctx context.Context, maxAge float64, nodes []*ua.ReadValueID) []*ua.DataValue
	// Extends reports whether a node of the own space may have references to remote ones that fit a
	// description.
	Extends(own *space.Space, d *ua.BrowseDescription) bool
	// Browse returns all references of remote nodes, and those that extend own ones, with all their
	// fields and in a stable order. They are not modified. It is asked again for each page, and
	// should then answer as it did before.
	Browse(ctx context.Context, nodes []*ua.BrowseDescription, continued bool) []*ua.BrowseResult
	// Translate has the holders follow paths that start at their nodes.
	Translate(ctx context.Context, paths []*ua.BrowsePath) []*ua.BrowsePathResult
	// HistoryRead answers a request whose nodes are all remote.
	HistoryRead(ctx context.Context, r *ua.HistoryReadRequest) []*ua.HistoryReadResult
}

// tripFor returns the trip of a request that names remote nodes. For any other it is nil, and so it
// is for one that dispatch refuses as a whole.
func (v *services) tripFor(s *session, req ua.Request) *trip {
	if s.bound.Load().identity.OnlyRead {
		return nil
	}
	switch r := req.(type) {
	case *ua.ReadRequest:
		return v.readTrip(s, r)
	case *ua.BrowseRequest:
		return v.browseTrip(s, r)
	case *ua.BrowseNextRequest:
		return v.browseNextTrip(s, r)
	case *ua.TranslateBrowsePathsToNodeIDsRequest:
		return v.translateTrip(s, r)
	case *ua.HistoryReadRequest:
		return v.historyTrip(r)
	case *ua.WriteRequest:
		return v.writeTrip(s, r)
	case *ua.CallRequest:
		return v.callTrip(s, r)
	}
	return nil
}

// split says how a service divides its operations between this server and the remote ones.
type split[Op, Result any] struct {
	ops []Op
	// node returns the node of an operation, by which it is remote or not.
	node func(Op) *ua.NodeID
	// also, which may be nil, chooses operations on own nodes that count as remote ones.
	also func(Op) bool
	// known, which may be nil, gives the result of a remote operation that needs no other server.
	// It is called on the goroutine of the connection, and changes nothing.
	known func(Op) (Result, bool)
	// remote carries out the other remote operations, on the goroutine of the trip.
	remote func(context.Context, []Op) []Result
	// own makes the request for the operations that are not remote, with the header of the whole,
	// and results takes its response apart.
	own     func([]Op) ua.Request
	results func(ua.Response) []Result
	// failed is the result of an operation of this server whose request failed as a whole.
	failed  func(ua.StatusCode) Result
	respond func([]Result) ua.Response
	// ordered is as in trip.
	ordered bool
}

// trip returns the trip that answers all operations in their order, or nil if none is remote. The
// caller has checked what concerns the request as a whole, such as the number of operations.
func (p split[Op, Result]) trip(remote Remote) *trip {
	isRemote := func(op Op) bool { return remote.Owns(space.KeyOf(p.node(op))) || p.also != nil && p.also(op) }
	first := slices.IndexFunc(p.ops, isRemote)
	if first < 0 {
		return nil
	}
	t := &trip{ordered: p.ordered}
	results := make([]Result, len(p.ops))
	var own, away []int
	for i, op := range p.ops {
		if i < first || i > first && !isRemote(op) {
			own = append(own, i)
			continue
		}
		if p.known != nil {
			var ok bool
			if results[i], ok = p.known(op); ok {
				continue
			}
		}
		away = append(away, i)
		t.visit(remote.Holder(space.KeyOf(p.node(op)).Namespace()))
	}
	if len(own) > 0 {
		t.own = p.own(pick(p.ops, own))
	}
	t.run = func(ctx context.Context, ownAnswer func() (ua.Response, ua.StatusCode)) (ua.Response, ua.StatusCode) {
		if len(away) > 0 {
			place(results, away, p.remote(ctx, pick(p.ops, away)))
		}
		if len(own) == 0 {
			return p.respond(results), ua.StatusOK
		}
		if resp, status := ownAnswer(); status == ua.StatusOK {
			place(results, own, p.results(resp))
		} else {
			for _, i := range own {
				results[i] = p.failed(status)
			}
		}
		return p.respond(results), ua.StatusOK
	}
	return t
}

// pick returns the elements at some places, which ascend.
func pick[T any](all []T, places []int) []T {
	if len(places) == len(all) {
		return all
	}
	some := make([]T, len(places))
	for i, at := range places {
		some[i] = all[at]
	}
	return some
}

// place is the reverse of pick.
func place[T any](all []T, places []int, some []T) {
	for i, at := range places {
		all[at] = some[i]
	}
}
