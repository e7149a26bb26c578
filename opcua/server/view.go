package server

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// The View service set (Part 4 §5.8).

// continuations are the continuation points of a session (Part 4 §7.9).
type continuations struct {
	limit int
	calls atomic.Uint64 // counts the calls, to tell earlier points from those of the call that is under way

	mu   sync.Mutex      // a leaf: never held while a page is made
	list []*continuation // oldest first
}

// continuation is where a Browse stopped. It can be used once.
type continuation struct {
	id   uint64
	call uint64
	what *ua.BrowseDescription
	at   space.Position
	max  int

	remote *remotePlace // nil if the own space has all references
}

// put keeps a place. Points of earlier calls make room for it; it returns nil if only points of this call and later ones are left.
func (c *continuations) put(k *continuation) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.list) == c.limit {
		if c.list[0].call >= k.call {
			return nil
		}
		c.list = slices.Delete(c.list, 0, 1)
	}
	k.id = rand.Uint64() // Not counted: a point of an earlier session must name nothing in this one.
	c.list = append(c.list, k)
	return binary.BigEndian.AppendUint64(nil, k.id)
}

// take removes and returns the place of a point, or nil.
func (c *continuations) take(point []byte) *continuation {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := c.index(point)
	if i < 0 {
		return nil
	}
	k := c.list[i]
	c.list = slices.Delete(c.list, i, i+1)
	return k
}

// node returns the node that a point is of, or nil.
func (c *continuations) node(point []byte) *ua.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := c.index(point); i >= 0 {
		return c.list[i].what.NodeID
	}
	return nil
}

// isRemote reports whether a point is of a Browse that concerns remote nodes.
func (c *continuations) isRemote(point []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := c.index(point)
	return i >= 0 && c.list[i].remote != nil
}

// index returns where a point is in the list, or -1. mu is held.
func (c *continuations) index(point []byte) int {
	if len(point) != 8 {
		return -1
	}
	id := binary.BigEndian.Uint64(point)
	return slices.IndexFunc(c.list, func(k *continuation) bool { return k.id == id })
}

// checkBrowse says what is wrong with a Browse as a whole.
func (v *services) checkBrowse(r *ua.BrowseRequest) ua.StatusCode {
	status := v.engine.operations(len(r.NodesToBrowse))
	if status == ua.StatusOK && r.View != nil && !space.KeyOf(r.View.ViewID).IsNull() {
		return ua.StatusBadViewIDUnknown // There are no views.
	}
	return status
}

func (v *services) referencesPerNode(r *ua.BrowseRequest) int {
	if r.RequestedMaxReferencesPerNode == 0 {
		return v.limits.MaxReferencesPerNode
	}
	return int(min(uint32(v.limits.MaxReferencesPerNode), r.RequestedMaxReferencesPerNode))
}

func (v *services) browse(in scope, s *session, r *ua.BrowseRequest) (ua.Response, ua.StatusCode) {
	if status := v.checkBrowse(r); status != ua.StatusOK {
		return nil, status
	}
	most := v.referencesPerNode(r)
	call := s.points.calls.Add(1)
	budget := v.limits.MaxScanPerCall
	results := make([]*ua.BrowseResult, len(r.NodesToBrowse))
	for i, d := range r.NodesToBrowse {
		results[i] = s.page(in, &continuation{call: call, what: d, max: most}, &budget)
	}
	return &ua.BrowseResponse{Results: results}, ua.StatusOK
}

func (v *services) browseNext(in scope, s *session, r *ua.BrowseNextRequest) (ua.Response, ua.StatusCode) {
	if status := v.engine.operations(len(r.ContinuationPoints)); status != ua.StatusOK {
		return nil, status
	}
	call := s.points.calls.Add(1)
	budget := v.limits.MaxScanPerCall
	results := make([]*ua.BrowseResult, len(r.ContinuationPoints))
	for i, point := range r.ContinuationPoints {
		k := s.points.take(point)
		switch {
		case k == nil:
			results[i] = &ua.BrowseResult{StatusCode: ua.StatusBadContinuationPointInvalid}
		case r.ReleaseContinuationPoints:
			results[i] = &ua.BrowseResult{}
		default:
			k.call = call
			results[i] = s.page(in, k, &budget)
		}
	}
	return &ua.BrowseNextResponse{Results: results}, ua.StatusOK
}

// page browses one node from where k stands, and keeps the place where it stops. What the budget does not reach is for the next
// call.
func (s *session) page(in scope, k *continuation, budget *int) *ua.BrowseResult {
	page := space.Page{More: true, Next: k.at}
	status := ua.StatusOK
	if *budget > 0 {
		page, status = in.space.For(s.access()).Browse(k.what, k.at, k.max)
		if status = in.status(status); isBad(status) {
			return &ua.BrowseResult{StatusCode: status}
		}
		*budget -= page.Scanned
	}
	result := &ua.BrowseResult{StatusCode: status, References: page.References}
	if page.More {
		k.at = page.Next
		if result.ContinuationPoint = s.points.put(k); result.ContinuationPoint == nil {
			return &ua.BrowseResult{StatusCode: ua.StatusBadNoContinuationPoints}
		}
	}
	return result
}

func (v *services) translate(in scope, s *session, r *ua.TranslateBrowsePathsToNodeIDsRequest) (ua.Response, ua.StatusCode) {
	if status := v.engine.operations(len(r.BrowsePaths)); status != ua.StatusOK {
		return nil, status
	}
	budget := v.limits.MaxScanPerCall
	seen := in.space.For(s.access())
	results := make([]*ua.BrowsePathResult, len(r.BrowsePaths))
	for i, p := range r.BrowsePaths {
		targets, status := seen.TranslateWithin(space.KeyOf(p.StartingNode), p.RelativePath, &budget)
		if failure := in.status(ua.StatusOK); isBad(failure) {
			targets, status = nil, failure
		}
		results[i] = &ua.BrowsePathResult{StatusCode: status, Targets: targets}
	}
	return &ua.TranslateBrowsePathsToNodeIDsResponse{Results: results}, ua.StatusOK
}

// registerNodes gives every node its own id back: they are as fast to find as any other would be.
func (v *services) registerNodes(r *ua.RegisterNodesRequest) (ua.Response, ua.StatusCode) {
	if status := v.engine.operations(len(r.NodesToRegister)); status != ua.StatusOK {
		return nil, status
	}
	return &ua.RegisterNodesResponse{RegisteredNodeIDs: r.NodesToRegister}, ua.StatusOK
}

func (v *services) unregisterNodes(r *ua.UnregisterNodesRequest) (ua.Response, ua.StatusCode) {
	if status := v.engine.operations(len(r.NodesToUnregister)); status != ua.StatusOK {
		return nil, status
	}
	return &ua.UnregisterNodesResponse{}, ua.StatusOK
}
