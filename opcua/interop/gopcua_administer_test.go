package interop

import (
	"bytes"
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

func (s *site) audit(t *testing.T) {
	c := s.administer(t)
	filter := &ua.EventFilter{WhereClause: &ua.ContentFilter{Elements: []*ua.ContentFilterElement{{
		FilterOperator: ua.FilterOperatorOfType,
		FilterOperands: []*ua.ExtensionObject{ua.NewExtensionObject(&ua.LiteralOperand{Value: ua.MustVariant(serverNode(id.AuditWriteUpdateEventType))})},
	}}}}
	for _, name := range []string{"SourceName", "ClientUserId", "Status"} {
		filter.SelectClauses = append(filter.SelectClauses, &ua.SimpleAttributeOperand{
			TypeDefinitionID: serverNode(id.AuditEventType), BrowsePath: []*ua.QualifiedName{{Name: name}}, AttributeID: ua.AttributeIDValue,
		})
	}
	f := newFlow(s.ctx, t, c)
	defer f.end(s.ctx, t)
	f.monitor(s.ctx, t, id.Server, func(r *ua.MonitoredItemCreateRequest) {
		r.ItemToMonitor.AttributeID, r.RequestedParameters.Filter = ua.AttributeIDEventNotifier, ua.NewExtensionObject(filter)
	})
	gopcuaDeeds(s.ctx, t, c, nil)
	select {
	case n := <-f.notes:
		list, ok := n.Value.(*ua.EventNotificationList)
		if !ok {
			t.Fatalf("notified of %+v", n)
		}
		var got []any
		for _, field := range list.Events[0].EventFields {
			got = append(got, field.Value())
		}
		if want := []any{"Attribute/Write", siteAdministrator, false}; !slices.Equal(got, want) {
			t.Errorf("the event has %v, want %v", got, want)
		}
	case <-s.ctx.Done():
		t.Fatal("no event came")
	}
}

func (s *site) rejected(t *testing.T) {
	list := func(c *opcua.Client, want ua.StatusCode) []*ua.Variant {
		r, err := c.Call(s.ctx, &ua.CallMethodRequest{ObjectID: serverNode(id.ServerConfiguration), MethodID: serverNode(id.ServerConfiguration_GetRejectedList)})
		if err != nil || r.StatusCode != want {
			t.Fatalf("%+v, %v, want %v", r, err, want)
		}
		return r.OutputArguments
	}
	got := list(s.administer(t), ua.StatusOK)[0].Value().([][]byte)
	if !slices.ContainsFunc(got, func(der []byte) bool { return bytes.Equal(der, s.untrusted.der) }) {
		t.Errorf("the certificate is not among the %d rejected ones", len(got))
	}
	list(s.open(t, s.known[gopcua]), ua.StatusBadUserAccessDenied)
}
