package endpoint

import (
	"strings"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
)

// The RoleSet (Part 18 §4). It shows the users and the rules that are in force, and changes neither.

// identitiesSampling is how often, in milliseconds, the users are worth a look.
const identitiesSampling = 1000

// wellKnownRole is a role of Part 3 §4.9.2, and which of Quorate's has it.
type wellKnownRole struct {
	object, identities uint32
	custom             uint32 // CustomConfiguration, of the roles that are given to single users
	least              server.Role
}

var wellKnownRoles = []wellKnownRole{
	{id.WellKnownRole_Anonymous, id.WellKnownRole_Anonymous_IDentities, 0, server.RoleViewer},
	{id.WellKnownRole_AuthenticatedUser, id.WellKnownRole_AuthenticatedUser_IDentities, 0, server.RoleViewer},
	{id.WellKnownRole_Observer, id.WellKnownRole_Observer_IDentities, id.WellKnownRole_Observer_CustomConfiguration, server.RoleViewer},
	{id.WellKnownRole_Operator, id.WellKnownRole_Operator_IDentities, id.WellKnownRole_Operator_CustomConfiguration, server.RoleOperator},
	{id.WellKnownRole_ConfigureAdmin, id.WellKnownRole_ConfigureAdmin_IDentities, id.WellKnownRole_ConfigureAdmin_CustomConfiguration, server.RoleAdministrator},
	{id.WellKnownRole_SecurityAdmin, id.WellKnownRole_SecurityAdmin_IDentities, id.WellKnownRole_SecurityAdmin_CustomConfiguration, server.RoleAdministrator},
}

// roles are the well-known roles as the space shows them. Every session has Anonymous; where users
// must log in, it is all that the members' probes have.
func (c *Config) roles() space.Roles {
	roles := space.Roles{Inspector: uint8(server.RoleAdministrator)}
	for _, r := range wellKnownRoles {
		roles.List = append(roles.List, space.Role{Key: standard(r.object), Least: space.Access{
			Role:     uint8(r.least),
			Named:    r.object == id.WellKnownRole_AuthenticatedUser || r.least > server.RoleViewer,
			OnlyRead: r.object == id.WellKnownRole_Anonymous && !c.AllowAnonymous,
		}})
	}
	return roles
}

// unusedOfRoles returns the roles that nobody can have, and the optional parts of the others.
func unusedOfRoles(all space.Source) (unused []space.Key) {
	used := map[space.Key]bool{
		standard(id.Server_ServerCapabilities_RoleSet_AddRole): true, standard(id.Server_ServerCapabilities_RoleSet_RemoveRole): true,
	}
	parents := keys(id.Server_ServerCapabilities_RoleSet)
	for _, r := range wellKnownRoles {
		parents = append(parents, standard(r.object))
		used[standard(r.object)], used[standard(r.identities)], used[standard(r.custom)] = true, true, true
	}
	for _, parent := range parents {
		for _, child := range append(targets(all, parent, space.HasComponent), targets(all, parent, space.HasProperty)...) {
			if !used[child] {
				unused = append(unused, child)
			}
		}
	}
	return unused
}

// targets returns the nodes to which the references of a type lead from a node.
func targets(in space.Source, from, refType space.Key) (list []space.Key) {
	for cursor, more := space.Cursor(""), true; more; more = cursor != "" {
		var refs []space.Reference
		refs, cursor = in.References(from, cursor, space.MaxBrowseReferences)
		for _, r := range refs {
			if r.Forward && r.Type == refType {
				list = append(list, r.Target)
			}
		}
	}
	return list
}

// overEncryption keeps a value, a method or a type's events from channels that don't encrypt.
func overEncryption(n *space.Node) { n.Encrypted = true }

// confidential keeps a node from all but administrators on an encrypted channel (Part 18 §4.4.1).
func confidential(n *space.Node) {
	forAdministrators(n)
	n.Encrypted, n.Hidden = true, true
}

// roleNodes gives the RoleSet and the defaults of namespace 0 their values.
func (e *Endpoint) roleNodes(b *builder, all space.Source) {
	for _, r := range wellKnownRoles {
		b.override(r.identities, func(ctx space.ReadContext) *ua.DataValue { return good(ctx, e.cfg.identities(r)) },
			confidential, sampled(identitiesSampling))
		if r.custom != 0 {
			b.override(r.custom, func(ctx space.ReadContext) *ua.DataValue { return good(ctx, true) }, confidential)
		}
	}
	// RoleSetType must have these two.
	for _, method := range []uint32{id.Server_ServerCapabilities_RoleSet_AddRole, id.Server_ServerCapabilities_RoleSet_RemoveRole} {
		b.override(method, nil, forAdministrators, func(n *space.Node) { n.Executable = false })
	}
	for types := keys(id.AuditEventType); len(types) > 0; types = types[1:] {
		number, _ := types[0].Numeric()
		b.override(number, nil, forAdministrators, overEncryption)
		types = append(types, targets(all, types[0], space.HasSubtype)...)
	}
	b.override(id.OPCUANamespaceMetadata_DefaultRolePermissions, func(ctx space.ReadContext) *ua.DataValue {
		return good(ctx, e.space.RolePermissions(nil, nil))
	}, forAdministrators)
	b.override(id.OPCUANamespaceMetadata_DefaultUserRolePermissions, func(ctx space.ReadContext) *ua.DataValue {
		return good(ctx, e.space.RolePermissions(nil, &ctx.Access))
	}, func(n *space.Node) { n.Personal = true })
	b.constant(id.OPCUANamespaceMetadata_DefaultAccessRestrictions, uint16((*space.Node)(nil).Restrictions()))
}

// identities returns the rules by which a session gets a role, as IdentityMappingRuleTypes
// (Part 18 §4.4.3). A certificate's thumbprint is the SHA-256 by which its user is known.
func (c *Config) identities(r wellKnownRole) []*ua.ExtensionObject {
	rules := []*ua.ExtensionObject{}
	add := func(kind ua.IdentityCriteriaType, criteria string) {
		rules = append(rules, ua.NewExtensionObject(&ua.IdentityMappingRuleType{CriteriaType: kind, Criteria: criteria}))
	}
	if r.object == id.WellKnownRole_Anonymous || r.object == id.WellKnownRole_Observer && c.AllowAnonymous {
		add(ua.IdentityCriteriaTypeAnonymous, "")
	}
	if r.least == server.RoleViewer {
		add(ua.IdentityCriteriaTypeAuthenticatedUser, "") // A trusted certificate needs no entry.
	}
	if r.custom == 0 || c.Users == nil {
		return rules
	}
	for _, l := range c.Users.Logins() {
		switch who, status := identityOf(l.User); {
		case status != ua.StatusOK || who.Role < r.least:
		case l.Fingerprint == "":
			add(ua.IdentityCriteriaTypeUserName, l.Name)
		case c.UserCertificates != nil:
			add(ua.IdentityCriteriaTypeThumbprint, strings.ToUpper(l.Fingerprint))
		}
	}
	return rules
}
