package endpoint

import (
	"context"
	"slices"
	"testing"
	"time"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/server"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const (
	sessionArray  = id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionDiagnosticsArray
	securityArray = id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionSecurityDiagnosticsArray
)

// administered gives third-party clients of one endpoint: an anonymous one and an administrator.
func administered(t *testing.T) (anybody, ada *gopcua.Client) {
	t.Helper()
	s := guard(t, func(c *Config) {
		c.AllowNone, c.AllowAnonymous = true, true
		c.SetMaintenance = func(context.Context, server.Identity, *quoratev1.SetMaintenanceRequest) error { return nil }
	})
	if err := login.Add(s.list, server.RoleNames(), login.User{Name: "ada", Role: "administrator"}, []byte("lovelace")); err != nil {
		t.Fatal(err)
	}
	endpoints, err := gopcua.GetEndpoints(within(t), s.url)
	if err != nil {
		t.Fatal(err)
	}
	none := endpoints[slices.IndexFunc(endpoints, func(e *ua.EndpointDescription) bool { return e.SecurityMode == ua.MessageSecurityModeNone })]
	return connect(t, s.url, gopcua.SessionName("panel")),
		connect(t, s.url, gopcua.AuthUsername("ada", "lovelace"), gopcua.SecurityFromEndpoint(none, ua.UserTokenTypeUserName))
}

func attributeOf(t *testing.T, c *gopcua.Client, node uint32, attribute ua.AttributeID) *ua.DataValue {
	t.Helper()
	r, err := c.Read(within(t), &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: ua.NewNumericNodeID(0, node), AttributeID: attribute}}})
	if err != nil {
		t.Fatal(err)
	}
	return r.Results[0]
}

// structures returns the elements of an array of structures.
func structures[T any](t *testing.T, v *ua.DataValue) (list []T) {
	t.Helper()
	if v.Status != ua.StatusOK {
		t.Fatal(v.Status)
	}
	for _, x := range v.Value.Value().([]*ua.ExtensionObject) {
		list = append(list, x.Value.(T))
	}
	return list
}

func TestNothingOfTheServerObjectIsNull(t *testing.T) {
	_, ada := administered(t)
	seen := map[uint32]bool{}
	var walk func(node uint32, path string)
	walk = func(node uint32, path string) {
		seen[node] = true
		refs, err := ada.Node(ua.NewNumericNodeID(0, node)).References(within(t), id.HierarchicalReferences, ua.BrowseDirectionForward, ua.NodeClassAll, true)
		if err != nil {
			t.Fatal(path, err)
		}
		for _, r := range refs {
			child, path := r.NodeID.NodeID.IntID(), path+"/"+r.BrowseName.Name
			// EstimatedReturnTime is optional, and null says that no return is announced.
			if r.NodeClass == ua.NodeClassVariable && child != id.Server_EstimatedReturnTime {
				if v := attributeOf(t, ada, child, ua.AttributeIDValue); v.Status != ua.StatusOK || v.Value == nil || v.Value.Type() == ua.TypeIDNull {
					t.Errorf("%s is %v with status %v", path, v.Value, v.Status)
				}
			}
			if r.NodeID.NodeID.Namespace() == 0 && !seen[child] {
				walk(child, path)
			}
		}
	}
	walk(id.Server, "Server")
	for node, want := range map[uint32]bool{
		id.Server_ServerCapabilities_SoftwareCertificates: true, id.Server_ServerCapabilities_AggregateFunctions: true,
		id.Server_ServerDiagnostics_ServerDiagnosticsSummary_RejectedSessionCount: true, securityArray: true,
		id.DataSetClasses: false,
	} {
		if seen[node] != want {
			t.Errorf("i=%d is below Server: %v, want %v", node, seen[node], want)
		}
	}
}

func TestUserAttributesFollowTheRole(t *testing.T) {
	anybody, ada := administered(t)
	for _, c := range []struct {
		node         uint32
		attribute    ua.AttributeID
		anybody, ada any
	}{
		{id.Server_RequestServerStateChange, ua.AttributeIDExecutable, true, true},
		{id.Server_RequestServerStateChange, ua.AttributeIDUserExecutable, false, true},
		{id.Server_GetMonitoredItems, ua.AttributeIDUserExecutable, true, true},
		{securityArray, ua.AttributeIDAccessLevel, byte(1), byte(1)},
		{securityArray, ua.AttributeIDUserAccessLevel, byte(0), byte(1)},
		{sessionArray, ua.AttributeIDUserAccessLevel, byte(0), byte(1)},
		{id.Server_ServerDiagnostics_SubscriptionDiagnosticsArray, ua.AttributeIDUserAccessLevel, byte(0), byte(1)},
		{id.Server_ServerDiagnostics_ServerDiagnosticsSummary, ua.AttributeIDUserAccessLevel, byte(1), byte(1)},
	} {
		low, high := attributeOf(t, anybody, c.node, c.attribute).Value.Value(), attributeOf(t, ada, c.node, c.attribute).Value.Value()
		if low != c.anybody || high != c.ada {
			t.Errorf("%v of i=%d is %v and %v, want %v and %v", c.attribute, c.node, low, high, c.anybody, c.ada)
		}
	}
	for _, array := range []uint32{sessionArray, securityArray, id.Server_ServerDiagnostics_SubscriptionDiagnosticsArray} {
		if v := attributeOf(t, anybody, array, ua.AttributeIDValue); v.Status != ua.StatusBadUserAccessDenied {
			t.Errorf("anybody reads i=%d: %v", array, v.Status)
		}
	}
	list := structures[*ua.SessionSecurityDiagnosticsDataType](t, attributeOf(t, ada, securityArray, ua.AttributeIDValue))
	if len(list) != 2 || list[0].AuthenticationMechanism != "Anonymous" || list[1].AuthenticationMechanism != "UserName" ||
		list[1].ClientUserIDOfSession != "ada" || list[1].SecurityPolicyURI != ua.SecurityPolicyURINone {
		t.Errorf("%+v", list)
	}
}

func TestMonitoredDiagnosticsFollowTheSessions(t *testing.T) {
	anybody, ada := administered(t)
	if n := attributeOf(t, anybody, id.Server_ServerDiagnostics_ServerDiagnosticsSummary_CurrentSessionCount, ua.AttributeIDValue).Value.Value(); n != uint32(2) {
		t.Errorf("%v sessions, want 2", n)
	}
	notes, lists := make(chan *gopcua.PublishNotificationData, 100), make(chan *ua.DataValue, 100)
	sub, err := ada.Subscribe(within(t), &gopcua.SubscriptionParameters{Interval: 50 * time.Millisecond}, notes)
	if err != nil {
		t.Fatal(err)
	}
	hear(t, sub, notes, func(n *ua.DataChangeNotification) { lists <- n.MonitoredItems[0].Value })
	item := gopcua.NewMonitoredItemCreateRequestWithDefaults(ua.NewNumericNodeID(0, sessionArray), ua.AttributeIDValue, 1)
	if _, err := sub.Monitor(within(t), ua.TimestampsToReturnBoth, item); err != nil {
		t.Fatal(err)
	}
	await := func(sessions int) {
		testkit.Eventually(t, "the sessions to be listed", func() bool {
			if len(lists) == 0 {
				return false
			}
			list := structures[*ua.SessionDiagnosticsDataType](t, <-lists)
			return len(list) == sessions && (list[0].SessionName == "panel") == (sessions == 2) && list[0].ReadCount.TotalCount > 0
		})
	}
	await(2)
	if err := anybody.Close(within(t)); err != nil {
		t.Fatal(err)
	}
	await(1)
}
