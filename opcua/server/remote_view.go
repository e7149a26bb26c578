package server

import (
	"context"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// Browse and BrowseNext of remote nodes, and of own ones that have references to such. A
// continuation point is a place in what Remote.Browse gives, and holds nothing at the other server.

// remotePlace is where a Browse stands in the references that Remote gives.
type remotePlace struct {
	ownLeft bool      // the node's references in the own space come first, and are not all given
	given   int       // of the remote ones
	last    space.Key // the target of the last that was given
}

// extended reports whether an own node may have references to remote ones that a Browse wants.
func (v *services) extended(d *ua.BrowseDescription) bool {
	return d.BrowseDirection < ua.BrowseDirectionInvalid && v.cfg.Remote.Extends(v.space, d)
}

// browseTrip is the trip of a Browse, or nil.
func (v *services) browseTrip(s *session, r *ua.BrowseRequest) *trip {
	if v.checkBrowse(r) != ua.StatusOK {
		return nil
	}
	pages := v.newPager(s)
	return split[*ua.BrowseDescription, *ua.BrowseResult]{
		ops:  r.NodesToBrowse,
		node: func(d *ua.BrowseDescription) *ua.NodeID { return d.NodeID },
		also: v.extended,
		remote: func(ctx context.Context, nodes []*ua.BrowseDescription) []*ua.BrowseResult {
			places := make([]*continuation, len(nodes))
			for i, d := range nodes {
				own := !v.cfg.Remote.Owns(space.KeyOf(d.NodeID)) && !v.cfg.Remote.Owns(space.KeyOf(d.ReferenceTypeID))
				places[i] = &continuation{what: d, max: v.referencesPerNode(r), remote: &remotePlace{ownLeft: own}}
			}
			return pages.turn(ctx, places, false)
		},
		own: func(nodes []*ua.BrowseDescription) ua.Request {
			part := *r
			part.NodesToBrowse = nodes
			return &part
		},
		results: func(resp ua.Response) []*ua.BrowseResult { return resp.(*ua.BrowseResponse).Results },
		failed:  failedBrowse,
		respond: func(results []*ua.BrowseResult) ua.Response { return &ua.BrowseResponse{Results: pages.mark(results)} },
	}.trip(v.cfg.Remote)
}

// browseNextTrip is the trip of a BrowseNext, or nil.
func (v *services) browseNextTrip(s *session, r *ua.BrowseNextRequest) *trip {
	if r.ReleaseContinuationPoints || v.engine.operations(len(r.ContinuationPoints)) != ua.StatusOK {
		return nil
	}
	pages := v.newPager(s)
	return split[[]byte, *ua.BrowseResult]{
		ops:  r.ContinuationPoints,
		node: s.points.node,
		also: s.points.isRemote,
		remote: func(ctx context.Context, points [][]byte) []*ua.BrowseResult {
			results := make([]*ua.BrowseResult, len(points))
			var places []*continuation
			var found []int
			for i, point := range points {
				if k := s.points.take(point); k != nil && k.remote != nil {
					places, found = append(places, k), append(found, i)
				} else {
					results[i] = failedBrowse(ua.StatusBadContinuationPointInvalid)
				}
			}
			place(results, found, pages.turn(ctx, places, true))
			return results
		},
		own: func(points [][]byte) ua.Request {
			part := *r
			part.ContinuationPoints = points
			return &part
		},
		results: func(resp ua.Response) []*ua.BrowseResult { return resp.(*ua.BrowseNextResponse).Results },
		failed:  failedBrowse,
		respond: func(results []*ua.BrowseResult) ua.Response {
			return &ua.BrowseNextResponse{Results: pages.mark(results)}
		},
	}.trip(v.cfg.Remote)
}

func failedBrowse(status ua.StatusCode) *ua.BrowseResult { return &ua.BrowseResult{StatusCode: status} }

// pager makes the pages of one request.
type pager struct {
	remote  Remote
	own     *space.Space
	session *session
	call    uint64
	budget  int
	open    map[*ua.BrowseResult]*continuation // the pages that are not the last of their nodes
}

func (v *services) newPager(s *session) *pager {
	return &pager{
		remote: v.cfg.Remote, own: v.space.For(s.access()), session: s,
		call: s.points.calls.Add(1), budget: v.limits.MaxScanPerCall,
	}
}

// turn returns the next page of each place.
func (p *pager) turn(ctx context.Context, places []*continuation, continued bool) []*ua.BrowseResult {
	nodes := make([]*ua.BrowseDescription, len(places))
	for i, k := range places {
		nodes[i] = k.what
	}
	p.open = map[*ua.BrowseResult]*continuation{}
	pages := make([]*ua.BrowseResult, len(places))
	for i, all := range p.remote.Browse(ctx, nodes, continued) {
		pages[i] = p.page(places[i], all)
	}
	return pages
}

// page is the next page of a node, given all its remote references. What the budget does not reach
// is for the next call.
func (p *pager) page(k *continuation, all *ua.BrowseResult) *ua.BrowseResult {
	result, at := &ua.BrowseResult{StatusCode: all.StatusCode}, k.remote
	if at.ownLeft && p.budget > 0 {
		page, status := p.own.Browse(k.what, k.at, k.max)
		if isBad(status) {
			return failedBrowse(status)
		}
		p.budget -= page.Scanned
		result.References, k.at, at.ownLeft = page.References, page.Next, page.More
	}
	if isBad(all.StatusCode) {
		return failedBrowse(all.StatusCode)
	}
	left := at.rest(all.References)
	if !at.ownLeft {
		n := min(len(left), k.max-len(result.References), max(p.budget, 0))
		for _, r := range left[:n] {
			result.References = append(result.References, space.Masked(r, ua.BrowseResultMask(k.what.ResultMask)))
			at.last = space.KeyOf(r.NodeID.NodeID)
		}
		p.budget, at.given, left = p.budget-n, at.given+n, left[n:]
	}
	if at.ownLeft || len(left) > 0 {
		p.open[result] = k
	}
	return result
}

// rest returns the references that are not given yet. Where they have changed since the last page,
// it goes on behind the one that was given last.
func (at *remotePlace) rest(all []*ua.ReferenceDescription) []*ua.ReferenceDescription {
	isLast := func(r *ua.ReferenceDescription) bool { return space.KeyOf(r.NodeID.NodeID) == at.last }
	if at.given > 0 && (at.given > len(all) || !isLast(all[at.given-1])) {
		if i := slices.IndexFunc(all, isLast); i >= 0 {
			at.given = i + 1
		} else {
			at.given = min(at.given-1, len(all))
		}
	}
	return all[at.given:]
}

// mark gives the open pages their continuation points. The request's own part has taken its points
// by then, so that neither takes the other's place.
func (p *pager) mark(results []*ua.BrowseResult) []*ua.BrowseResult {
	for i, result := range results {
		if k := p.open[result]; k != nil {
			k.call = p.call
			if result.ContinuationPoint = p.session.points.put(k); result.ContinuationPoint == nil {
				results[i] = failedBrowse(ua.StatusBadNoContinuationPoints)
			}
		}
	}
	return results
}
