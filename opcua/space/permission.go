package space

import (
	"slices"

	"github.com/gopcua/opcua/ua"
)

// Who may do what with a node (Part 3 §4.9, §5.2.9 to §5.2.11). Node.Permissions is the one rule:
// the services ask it through Node.Check, and the attributes show it.

// Access is who asks, and over what. The zero Access is anybody, over any channel.
type Access struct {
	Role      uint8 // each includes those below; see Node.Role
	Named     bool  // the user is not anonymous
	OnlyRead  bool  // of the services, the session has Read alone
	Encrypted bool  // of the channel
}

// Role is an object of the RoleSet (Part 18 §4.3).
type Role struct {
	Key Key
	// Least is the least that a session with this role has. The channel does not count.
	Least Access
}

// Has reports whether a session has the role.
func (a Access) Has(r Role) bool {
	return a.Role >= r.Least.Role && (a.Named || !r.Least.Named) && (!a.OnlyRead || r.Least.OnlyRead)
}

// Roles are the roles that a space shows.
type Roles struct {
	List []Role
	// Inspector is the least Access.Role that may read the attribute RolePermissions.
	Inspector uint8
}

// WithRoles returns the same space, whose nodes have the attributes RolePermissions,
// UserRolePermissions and AccessRestrictions.
func (s *Space) WithRoles(r Roles) *Space {
	with := *s
	with.roles = Roles{List: slices.Clone(r.List), Inspector: r.Inspector}
	return &with
}

// For returns the same space as a session browses it. A Position is good in both.
func (s *Space) For(a Access) *Space {
	seen := *s
	seen.browser = a
	return &seen
}

const (
	mayBrowse = ua.PermissionTypeBrowse
	mayRead   = ua.PermissionTypeRead
	mayWrite  = ua.PermissionTypeWrite
	mayCall   = ua.PermissionTypeCall
	mayHear   = ua.PermissionTypeReceiveEvents
)

// Permissions returns what a user may do with the node, as far as its class has it (Part 3 §8.55).
// A nil node stands for any node without a rule of its own.
func (n *Node) Permissions(a Access) ua.PermissionType {
	may := mayBrowse
	switch {
	case n == nil:
		may |= mayRead | mayCall | mayHear
	case n.Hidden && a.Role < n.Role, n.ThereFor != nil && !n.ThereFor(a.Role):
		return ua.PermissionTypeNone
	case a.Role < n.Role, n.Named && !a.Named:
	case n.Class == ua.NodeClassVariable && n.Write != nil:
		may |= mayRead | mayWrite
	case n.Class == ua.NodeClassVariable, n.Class == ua.NodeClassVariableType:
		may |= mayRead
	case n.Class == ua.NodeClassMethod:
		may |= mayCall
	case n.Class == ua.NodeClassObject, n.Class == ua.NodeClassObjectType:
		may |= mayCall | mayHear
	}
	if a.OnlyRead {
		may &= mayRead
	}
	return may
}

// Restrictions returns the AccessRestrictions of a node (Part 3 §8.56), or of any node without a
// rule of its own if it is nil. No node is served without a session.
func (n *Node) Restrictions() ua.AccessRestrictionType {
	r := ua.AccessRestrictionTypeSessionRequired
	if n != nil && n.Encrypted {
		r |= ua.AccessRestrictionTypeSigningRequired | ua.AccessRestrictionTypeEncryptionRequired
		if n.Hidden {
			r |= ua.AccessRestrictionTypeApplyRestrictionsToBrowse
		}
	}
	return r
}

// Check returns Good if a session may do a thing that the node's class has, or why it may not.
// Which services a session has at all is for whoever serves the space to check.
func (n *Node) Check(a Access, what ua.PermissionType) ua.StatusCode {
	if n.Role == 0 && !n.Named && !n.Encrypted {
		return ua.StatusOK
	}
	a.OnlyRead = false
	switch {
	case n.Permissions(a)&what != what:
		return ua.StatusBadUserAccessDenied
	case n.Encrypted && !a.Encrypted && (what != mayBrowse || n.Hidden):
		return ua.StatusBadSecurityModeInsufficient
	}
	return ua.StatusOK
}

// Differs reports whether reading an attribute may give sessions different results.
func (n *Node) Differs(attr ua.AttributeID) bool {
	return n.Role > 0 || n.Named || n.Encrypted || n.Personal ||
		attr == ua.AttributeIDRolePermissions || attr == ua.AttributeIDUserRolePermissions
}

// RolePermissions returns what each role may do with a node, as RolePermissionTypes; with a user,
// only the roles that he has. A nil node gives the defaults of a namespace (Part 5 §6.3.13).
func (s *Space) RolePermissions(n *Node, user *Access) []*ua.ExtensionObject {
	return s.rolePermissions(n.Permissions, user)
}

func (s *Space) rolePermissions(rule func(Access) ua.PermissionType, user *Access) []*ua.ExtensionObject {
	list := make([]*ua.ExtensionObject, 0, len(s.roles.List))
	for _, r := range s.roles.List {
		if user != nil && !user.Has(r) {
			continue
		}
		may := rule(r.Least)
		if may != ua.PermissionTypeNone && r.Least.Role >= s.roles.Inspector {
			may |= ua.PermissionTypeReadRolePermissions
		}
		list = append(list, ua.NewExtensionObject(&ua.RolePermissionType{RoleID: r.Key.NodeID(), Permissions: may}))
	}
	return list
}

// isPermission reports whether an attribute is one of the three, and the space has them.
func (s *Space) isPermission(attr ua.AttributeID) bool {
	return attr >= ua.AttributeIDRolePermissions && attr <= ua.AttributeIDAccessRestrictions && len(s.roles.List) > 0
}

// permission returns one of the three attributes.
func (s *Space) permission(n *Node, rule func(Access) ua.PermissionType, attr ua.AttributeID, a Access) (any, ua.StatusCode) {
	switch {
	case attr == ua.AttributeIDAccessRestrictions:
		return uint16(n.Restrictions()), ua.StatusOK
	case attr == ua.AttributeIDUserRolePermissions:
		return s.rolePermissions(rule, &a), ua.StatusOK
	case a.Role < s.roles.Inspector:
		return nil, ua.StatusBadUserAccessDenied
	}
	return s.rolePermissions(rule, nil), ua.StatusOK
}

// ReadPermission reads one of the three attributes of a node that is not in the space, and has a
// rule in place of Node.Permissions.
func (s *Space) ReadPermission(what *ua.ReadValueID, a Access, rule func(Access) ua.PermissionType) *ua.DataValue {
	if !s.isPermission(what.AttributeID) {
		return &ua.DataValue{Status: ua.StatusBadAttributeIDInvalid}
	}
	v, status := s.permission(nil, rule, what.AttributeID, a)
	if status != ua.StatusOK {
		return &ua.DataValue{Status: status}
	}
	dv := &ua.DataValue{Value: ua.MustVariant(v)}
	if what.IndexRange != "" {
		dv.Value, dv.Status = slice(dv.Value, what.IndexRange)
	}
	return dv
}
