package server

import (
	"context"
	"math"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// translateTrip is the trip of a TranslateBrowsePathsToNodeIds, or nil.
func (v *services) translateTrip(s *session, r *ua.TranslateBrowsePathsToNodeIDsRequest) *trip {
	if v.engine.operations(len(r.BrowsePaths)) != ua.StatusOK {
		return nil
	}
	own, budget := v.space.For(s.access()), v.limits.MaxScanPerCall
	return split[*ua.BrowsePath, *ua.BrowsePathResult]{
		ops:  r.BrowsePaths,
		node: v.destination,
		// Some servers give their nodes browse names of namespace 0.
		also: func(p *ua.BrowsePath) bool {
			if v.cfg.Branch != nil && v.passesRoot(p.RelativePath) || !v.extended(&ua.BrowseDescription{NodeID: p.StartingNode}) {
				return false
			}
			_, status := own.TranslateWithin(space.KeyOf(p.StartingNode), p.RelativePath, &budget)
			return status == ua.StatusBadNoMatch
		},
		remote: func(ctx context.Context, paths []*ua.BrowsePath) []*ua.BrowsePathResult {
			w := walker{services: v, own: own, budget: v.limits.MaxScanPerCall}
			return w.follow(ctx, paths)
		},
		own: func(paths []*ua.BrowsePath) ua.Request {
			part := *r
			part.BrowsePaths = paths
			return &part
		},
		results: func(resp ua.Response) []*ua.BrowsePathResult {
			return resp.(*ua.TranslateBrowsePathsToNodeIDsResponse).Results
		},
		failed: func(status ua.StatusCode) *ua.BrowsePathResult { return &ua.BrowsePathResult{StatusCode: status} },
		respond: func(results []*ua.BrowsePathResult) ua.Response {
			return &ua.TranslateBrowsePathsToNodeIDsResponse{Results: results}
		},
	}.trip(v.cfg.Remote)
}

// destination returns the start of a path, or a node of the first remote namespace that it names.
func (v *services) destination(p *ua.BrowsePath) *ua.NodeID {
	if p.RelativePath == nil || v.cfg.Remote.Owns(space.KeyOf(p.StartingNode)) {
		return p.StartingNode
	}
	for _, e := range p.RelativePath.Elements {
		if e != nil && e.TargetName != nil {
			if k := space.NumericKey(e.TargetName.NamespaceIndex, 0); v.cfg.Remote.Owns(k) {
				return k.NodeID()
			}
		}
	}
	return p.StartingNode
}

// walker follows the paths of one request, all a step at a time, so that their questions to other
// servers go in batches.
type walker struct {
	*services
	own    *space.Space
	budget int
}

// walk is a path that is being followed. It is over when it has a result.
type walk struct {
	left     []*ua.RelativePathElement
	at, next []space.Key
	stepwise bool          // its holder's answer can't be taken for the rest of it
	nothing  ua.StatusCode // what it means if the step finds no node
	result   *ua.BrowsePathResult
}

func (w *walk) fail(status ua.StatusCode) { w.result = &ua.BrowsePathResult{StatusCode: status} }

func (w *walker) follow(ctx context.Context, paths []*ua.BrowsePath) []*ua.BrowsePathResult {
	walks := make([]*walk, len(paths))
	for i, p := range paths {
		walks[i] = &walk{at: []space.Key{space.KeyOf(p.StartingNode)}}
		if status := space.CheckPath(p.RelativePath); status != ua.StatusOK {
			walks[i].fail(status)
		} else {
			walks[i].left = p.RelativePath.Elements
		}
	}
	over := func(k *walk) bool { return k.result != nil }
	for open := slices.DeleteFunc(slices.Clone(walks), over); len(open) > 0; open = slices.DeleteFunc(open, over) {
		w.leap(ctx, open)
		open = slices.DeleteFunc(open, over)
		w.step(ctx, open)
	}
	results := make([]*ua.BrowsePathResult, len(walks))
	for i, k := range walks {
		results[i] = k.result
	}
	return results
}

// leap has the holders follow the rest of the paths that have reached them, and only go forward.
// One that ends at a node that is not the holder's own is left to step, which knows what is shown.
func (w *walker) leap(ctx context.Context, open []*walk) {
	var asked []*walk
	var paths []*ua.BrowsePath
	for _, k := range open {
		if !k.stepwise && len(k.at) == 1 && w.cfg.Remote.Owns(k.at[0]) &&
			!slices.ContainsFunc(k.left, func(e *ua.RelativePathElement) bool { return e.IsInverse }) {
			asked = append(asked, k)
			paths = append(paths, &ua.BrowsePath{StartingNode: k.at[0].NodeID(), RelativePath: &ua.RelativePath{Elements: k.left}})
		}
	}
	if len(asked) == 0 {
		return
	}
	for i, result := range w.cfg.Remote.Translate(ctx, paths) {
		k := asked[i]
		if k.stepwise = slices.ContainsFunc(result.Targets, func(t *ua.BrowsePathTarget) bool {
			return t.TargetID.ServerIndex != 0 || !w.cfg.Remote.Owns(space.KeyOf(t.TargetID.NodeID))
		}); !k.stepwise {
			k.result = result
		}
	}
}

// step follows one element of each path.
func (w *walker) step(ctx context.Context, open []*walk) {
	var asked []*walk
	var nodes []*ua.BrowseDescription
	for _, k := range open {
		e := k.left[0]
		k.next, k.nothing = nil, ua.StatusBadNoMatch
		for _, from := range k.at {
			d := &ua.BrowseDescription{NodeID: from.NodeID(), ReferenceTypeID: e.ReferenceTypeID, IncludeSubtypes: e.IncludeSubtypes}
			if e.IsInverse {
				d.BrowseDirection = ua.BrowseDirectionInverse
			}
			remote := w.cfg.Remote.Owns(from)
			if !remote {
				targets, status := w.own.TranslateWithin(from, &ua.RelativePath{Elements: k.left[:1]}, &w.budget)
				k.missed(status)
				for _, t := range targets {
					k.reach(t.TargetID)
				}
			}
			if w.budget--; w.budget < 0 {
				k.fail(ua.StatusBadQueryTooComplex)
			} else if remote || w.extended(d) {
				asked, nodes = append(asked, k), append(nodes, d)
			}
		}
	}
	for i, all := range w.cfg.Remote.Browse(ctx, nodes, false) {
		k, name := asked[i], asked[i].left[0].TargetName
		k.missed(all.StatusCode)
		for _, r := range all.References {
			if name == nil || name.Name == "" || *name == *r.BrowseName {
				k.reach(r.NodeID)
			}
		}
	}
	for _, k := range open {
		k.advance()
	}
}

// missed notes why a node's references may not all have been seen.
func (w *walk) missed(status ua.StatusCode) {
	switch status {
	case ua.StatusOK, ua.StatusBadNoMatch, ua.StatusBadReferenceTypeIDInvalid:
	case ua.StatusUncertainNotAllNodesAvailable:
		w.nothing = ua.StatusBadNoCommunication
	default:
		if isBad(status) {
			w.nothing = status
		}
	}
}

func (w *walk) reach(target *ua.ExpandedNodeID) {
	if k := space.KeyOf(target.NodeID); len(w.next) <= space.MaxPathMatches && !slices.Contains(w.next, k) {
		w.next = append(w.next, k)
	}
}

// advance ends a step.
func (w *walk) advance() {
	w.at, w.left = w.next, w.left[1:]
	switch {
	case w.result != nil:
	case len(w.at) == 0:
		w.fail(w.nothing)
	case len(w.at) > space.MaxPathMatches:
		w.fail(ua.StatusBadTooManyMatches)
	case len(w.left) == 0:
		w.result = &ua.BrowsePathResult{}
		for _, k := range w.at {
			w.result.Targets = append(w.result.Targets,
				&ua.BrowsePathTarget{TargetID: &ua.ExpandedNodeID{NodeID: k.NodeID()}, RemainingPathIndex: math.MaxUint32})
		}
	}
}
