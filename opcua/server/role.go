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

// access is who the session is to the address space.
func (s *session) access() space.Access {
	b := s.bound.Load()
	if b == nil {
		return space.Access{}
	}
	return space.Access{
		Role: uint8(b.identity.Role), Named: b.named, OnlyRead: b.identity.OnlyRead,
		Encrypted: b.ch.SecurityMode() == ua.MessageSecurityModeSignAndEncrypt,
	}
}

// isNamed reports whether a user token that was accepted is another than the anonymous one.
func isNamed(token *ua.ExtensionObject) bool {
	if token == nil {
		return false
	}
	kind, _, ok := tokenKind(token.Value)
	return ok && kind != ua.UserTokenTypeAnonymous
}

// accessAt is as whom an attribute is watched for the session. It is anybody for what is the same to
// everybody, so that all users share those watches.
func (s *session) accessAt(sp *space.Space, key watchKey) space.Access {
	if n, ok := sp.Node(key.node); ok && n.Differs(key.attribute) {
		return s.access()
	}
	return space.Access{}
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
	s.followAuditor()
	s.touch(nil)
	watches := joined{}
	owner := s.owner.Load().session
	for _, it := range s.items {
		if access := owner.accessAt(s.engine.space, it.read); access != it.read.access {
			mode := it.mode
			s.engine.hub.leave(it, false)
			s.setMode(it, ua.MonitoringModeDisabled, nil)
			it.read.access = access
			s.setMode(it, mode, watches)
		}
	}
	watches.sample()
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	s.prune()
}
