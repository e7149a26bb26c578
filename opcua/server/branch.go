package server

import (
	"context"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// Branch is a part of the address space whose nodes may take seconds to find, and differ from user
// to user. It is read, browsed and called, and can't be monitored.
type Branch interface {
	// Root is the node of Config.Space by which alone references lead into the branch.
	Root() space.Key
	// Owns reports whether a key has the form of a node below the root. It must be cheap.
	Owns(k space.Key) bool
	// Enter begins the visit of a session's user. It must be cheap.
	Enter(who Identity) Visit
}

// Visit is what a Branch keeps for one user of one session. It and its views are used by one
// goroutine at a time.
type Visit interface {
	// View returns the branch for one request, which is over when ctx ends. Whatever may block has
	// to be done inside wait, which returns when its argument has.
	View(ctx context.Context, wait func(func())) View
	// Close is called once, when the session has ended or has another user. It must be cheap.
	Close()
}

// View is a Branch as one request sees it.
type View interface {
	// Sources give its nodes, and the references of the root to them. They are as many in all views.
	Sources() []space.Source
	// Status returns what went wrong in the sources since it was last called, or Good. A Bad status
	// takes the place of an operation's result; an Uncertain one goes with that of a Browse.
	Status() ua.StatusCode
	// Method returns a method of an object of the branch, or nil. Whether there is such an object is
	// for the method to say, so that what was opened can be closed when it is gone.
	Method(object, method space.Key) BranchMethod
}

// BranchMethod is a Method of a View, which knows the caller and the time that is left.
type BranchMethod func(args []*ua.Variant) (outputs []*ua.Variant, status ua.StatusCode)

// scope is what a request is answered from. Only an errand has view and wait.
type scope struct {
	space *space.Space
	view  View
	wait  func(func())
}

// status returns the status of an operation that the space has answered with own.
func (in scope) status(own ua.StatusCode) ua.StatusCode {
	if in.view == nil {
		return own
	}
	if status := in.view.Status(); isBad(status) || own == ua.StatusOK {
		return status
	}
	return own
}

// isBad reports whether the severity of a status is Bad (Part 4 §7.39).
func isBad(c ua.StatusCode) bool { return c>>30 >= 2 }

// concernsBranch reports whether the answer to a request depends on the branch.
func (v *services) concernsBranch(s *session, req ua.Request) bool {
	b := v.cfg.Branch
	if b == nil {
		return false
	}
	owned := func(id *ua.NodeID) bool { return b.Owns(space.KeyOf(id)) }
	leadsIn := func(id *ua.NodeID) bool { return owned(id) || space.KeyOf(id) == b.Root() }
	switch r := req.(type) {
	case *ua.ReadRequest:
		return slices.ContainsFunc(r.NodesToRead, func(n *ua.ReadValueID) bool { return owned(n.NodeID) })
	case *ua.WriteRequest:
		return slices.ContainsFunc(r.NodesToWrite, func(n *ua.WriteValue) bool { return owned(n.NodeID) })
	case *ua.HistoryReadRequest:
		return slices.ContainsFunc(r.NodesToRead, func(n *ua.HistoryReadValueID) bool { return owned(n.NodeID) })
	case *ua.CallRequest:
		return slices.ContainsFunc(r.MethodsToCall, func(m *ua.CallMethodRequest) bool { return owned(m.ObjectID) })
	case *ua.BrowseRequest:
		return slices.ContainsFunc(r.NodesToBrowse, func(d *ua.BrowseDescription) bool { return leadsIn(d.NodeID) })
	case *ua.BrowseNextRequest:
		return slices.ContainsFunc(r.ContinuationPoints, func(point []byte) bool { return leadsIn(s.points.node(point)) })
	case *ua.TranslateBrowsePathsToNodeIDsRequest:
		return slices.ContainsFunc(r.BrowsePaths, func(p *ua.BrowsePath) bool { return leadsIn(p.StartingNode) || v.passesRoot(p.RelativePath) })
	}
	return false
}

// passesRoot reports whether a path may lead through the root of the branch.
func (v *services) passesRoot(path *ua.RelativePath) bool {
	root, ok := v.space.Node(v.cfg.Branch.Root())
	return ok && path != nil && slices.ContainsFunc(path.Elements, func(e *ua.RelativePathElement) bool {
		return e != nil && e.TargetName != nil && *e.TargetName == root.BrowseName
	})
}

// createItems makes monitored items. Those of the branch are unknown to the shared space; they are
// told the true reason, whether there is such a node or not.
func (v *services) createItems(s *session, r *ua.CreateMonitoredItemsRequest, offered offers) (ua.Response, ua.StatusCode) {
	if slices.ContainsFunc(r.ItemsToCreate, func(c *ua.MonitoredItemCreateRequest) bool {
		return c != nil && c.ItemToMonitor != nil &&
			isDiagnosticsArray(space.KeyOf(c.ItemToMonitor.NodeID), c.ItemToMonitor.AttributeID)
	}) {
		v.renewSurvey() // For their first values.
	}
	resp, status := s.pub.createItems(r, offered)
	if created, ok := resp.(*ua.CreateMonitoredItemsResponse); ok && v.cfg.Branch != nil {
		for i, result := range created.Results {
			if result.StatusCode == ua.StatusBadNodeIDUnknown && v.cfg.Branch.Owns(space.KeyOf(r.ItemsToCreate[i].ItemToMonitor.NodeID)) {
				result.StatusCode = ua.StatusBadNotSupported
			}
		}
	}
	return resp, status
}
