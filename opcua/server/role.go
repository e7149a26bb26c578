package server

import (
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// role is that of the session's user.
func (s *session) role() Role {
	if b := s.bound.Load(); b != nil {
		return b.identity.Role
	}
	return RoleViewer
}

// roleAt is the role by which a node is watched for the session. It is 0 for the nodes that are the
// same to everybody, so that all users share their watches.
func (s *session) roleAt(sp *space.Space, k space.Key) uint8 {
	if n, ok := sp.Node(k); ok && n.Role > 0 {
		return uint8(s.role())
	}
	return 0
}

// userChanged has all items read as the session's new user (Part 4 §5.13.2.1).
func (p *publisher) userChanged() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.subs {
		s.followRole()
	}
}

// followRole has the items read by the role of the owner, who is locked. What was queued for
// another role is dropped.
func (s *subscription) followRole() {
	watches := joined{}
	owner := s.owner.Load().session
	for _, it := range s.items {
		if role := owner.roleAt(s.engine.space, it.read.node); role != it.read.role {
			mode := it.mode
			s.engine.hub.leave(it, false)
			s.setMode(it, ua.MonitoringModeDisabled, nil)
			it.read.role = role
			s.setMode(it, mode, watches)
		}
	}
	watches.sample()
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	s.prune()
}
