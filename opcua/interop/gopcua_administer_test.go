package interop

import (
	"slices"
	"testing"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
)

// administer connects gopcua as an administrator, with security.
func (s *site) administer(t *testing.T) *opcua.Client {
	t.Helper()
	endpoints, err := opcua.GetEndpoints(s.ctx, s.server.OPCUA)
	if err != nil {
		t.Fatal(err)
	}
	e := endpoints[slices.IndexFunc(endpoints, func(e *ua.EndpointDescription) bool { return securityOf(e) == encrypted })]
	return gopcuaConnect(s.ctx, t, s.server.OPCUA, opcua.PrivateKey(s.known[gopcua].key), opcua.Certificate(s.known[gopcua].der),
		opcua.AuthUsername(siteAdministrator, longPassword), opcua.SecurityFromEndpoint(e, ua.UserTokenTypeUserName))
}

func (s *site) roleSet(t *testing.T) {
	rules := structures[*ua.IdentityMappingRuleType](readValue(s.ctx, t, s.administer(t), id.WellKnownRole_SecurityAdmin_IDentities))
	if !slices.ContainsFunc(rules, func(r *ua.IdentityMappingRuleType) bool {
		return r.CriteriaType == ua.IdentityCriteriaTypeUserName && r.Criteria == siteAdministrator
	}) {
		t.Errorf("none of %d rules names %s", len(rules), siteAdministrator)
	}
	s.wantRead(t, s.open(t, s.known[gopcua]), id.WellKnownRole_SecurityAdmin_IDentities, ua.StatusBadUserAccessDenied)
}

func (s *site) permissions(t *testing.T) {
	callers := func(c *opcua.Client, attribute ua.AttributeID) (roles []uint32) {
		v, err := c.Node(serverNode(id.Server_RequestServerStateChange)).Attribute(s.ctx, attribute)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range structures[*ua.RolePermissionType](v.Value()) {
			if p.Permissions&ua.PermissionTypeCall != 0 {
				roles = append(roles, p.RoleID.IntID())
			}
		}
		slices.Sort(roles)
		return roles
	}
	if got := callers(s.administer(t), ua.AttributeIDRolePermissions); !slices.Equal(got, []uint32{id.WellKnownRole_SecurityAdmin, id.WellKnownRole_ConfigureAdmin}) {
		t.Errorf("the roles %v may call", got)
	}
	if got := callers(s.open(t, s.known[gopcua]), ua.AttributeIDUserRolePermissions); got != nil {
		t.Errorf("an anonymous user may call by the roles %v", got)
	}
}
