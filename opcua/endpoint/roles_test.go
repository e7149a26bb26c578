package endpoint

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const (
	modeSigned    = ua.MessageSecurityModeSign
	modeEncrypted = ua.MessageSecurityModeSignAndEncrypt
)

// staffed is an endpoint with a user of each role, who has the role's name.
func staffed(t *testing.T, change ...func(*Config)) *guarded {
	t.Helper()
	s := guard(t, append(change, func(c *Config) {
		c.SetMaintenance = func(context.Context, server.Identity, *quoratev1.SetMaintenanceRequest) error { return nil }
	})...)
	for _, role := range server.RoleNames() {
		if err := login.Add(s.list, server.RoleNames(), login.User{Name: role, Role: role}, []byte("lovelace")); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// staff returns the options for one of these users, or nobody, as the member's own application.
func (s *guarded) staff(t *testing.T, user string, mode ua.MessageSecurityMode) (options []gopcua.Option) {
	t.Helper()
	endpoints, err := gopcua.GetEndpoints(within(t), s.url)
	if err != nil {
		t.Fatal(err)
	}
	app, kind := certificateOf(t, uriOf("m1")), ua.UserTokenTypeAnonymous
	if user != "" {
		kind, options = ua.UserTokenTypeUserName, append(options, gopcua.AuthUsername(user, "lovelace"))
	}
	i := slices.IndexFunc(endpoints, func(e *ua.EndpointDescription) bool {
		return e.SecurityMode == mode && e.SecurityPolicyURI == ua.SecurityPolicyURIBasic256Sha256
	})
	return append(options, gopcua.Certificate(app.der), gopcua.PrivateKey(app.key), gopcua.AutoReconnect(false),
		gopcua.RequestTimeout(testkit.Patience), gopcua.SecurityFromEndpoint(endpoints[i], kind))
}

func (s *guarded) staffSession(t *testing.T, user string, mode ua.MessageSecurityMode) *gopcua.Client {
	t.Helper()
	c, err := gopcua.NewClient(s.url, s.staff(t, user, mode)...)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Connect(within(t)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// inBatches asks a service about all items, some at a time.
func inBatches[T, R any](t *testing.T, items []T, size int, ask func([]T) ([]R, error)) (all []R) {
	t.Helper()
	for batch := range slices.Chunk(items, size) {
		results, err := ask(batch)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, results...)
	}
	return all
}

func attributeOfAll(t *testing.T, c *gopcua.Client, nodes []*ua.NodeID, attribute ua.AttributeID) []*ua.DataValue {
	t.Helper()
	return inBatches(t, nodes, 250, func(batch []*ua.NodeID) ([]*ua.DataValue, error) {
		req := &ua.ReadRequest{}
		for _, n := range batch {
			req.NodesToRead = append(req.NodesToRead, &ua.ReadValueID{NodeID: n, AttributeID: attribute})
		}
		r, err := c.Read(within(t), req)
		if err != nil {
			return nil, err
		}
		return r.Results, nil
	})
}

func childrenOfAll(t *testing.T, c *gopcua.Client, nodes []*ua.NodeID) []*ua.BrowseResult {
	t.Helper()
	return inBatches(t, nodes, 100, func(batch []*ua.NodeID) ([]*ua.BrowseResult, error) {
		req := &ua.BrowseRequest{}
		for _, n := range batch {
			req.NodesToBrowse = append(req.NodesToBrowse, &ua.BrowseDescription{
				NodeID: n, ReferenceTypeID: standard(id.HierarchicalReferences).NodeID(), IncludeSubtypes: true, ResultMask: uint32(ua.BrowseResultMaskNodeClass),
			})
		}
		r, err := c.Browse(within(t), req)
		if err != nil {
			return nil, err
		}
		return r.Results, nil
	})
}

// walked is a node that a session finds from the root.
type walked struct {
	parent *ua.NodeID
	class  ua.NodeClass
}

func walkAll(t *testing.T, c *gopcua.Client) (nodes []*ua.NodeID, found map[space.Key]walked) {
	t.Helper()
	nodes, found = []*ua.NodeID{standard(id.RootFolder).NodeID()}, map[space.Key]walked{standard(id.RootFolder): {class: ua.NodeClassObject}}
	for done := 0; done < len(nodes); {
		for _, result := range childrenOfAll(t, c, nodes[done:]) {
			if result.StatusCode != ua.StatusOK || len(result.ContinuationPoint) > 0 {
				t.Fatalf("browsing %v: %v, or there is more", nodes[done], result.StatusCode)
			}
			for _, r := range result.References {
				if k := space.KeyOf(r.NodeID.NodeID); found[k].class == 0 {
					nodes, found[k] = append(nodes, r.NodeID.NodeID), walked{nodes[done], r.NodeClass}
				}
			}
			done++
		}
	}
	return nodes, found
}

// granted returns what a list of RolePermissionTypes gives to some roles, or to all that it has.
func granted(t *testing.T, v *ua.DataValue, roles ...uint32) (may ua.PermissionType) {
	t.Helper()
	for _, p := range structures[*ua.RolePermissionType](t, v) {
		if roles == nil || slices.Contains(roles, p.RoleID.IntID()) {
			may |= p.Permissions
		}
	}
	return may
}

var (
	anonymousRoles     = []uint32{id.WellKnownRole_Anonymous, id.WellKnownRole_Observer}
	viewerRoles        = append(anonymousRoles[:2:2], id.WellKnownRole_AuthenticatedUser)
	operatorRoles      = append(viewerRoles[:3:3], id.WellKnownRole_Operator)
	administratorRoles = append(operatorRoles[:4:4], id.WellKnownRole_ConfigureAdmin, id.WellKnownRole_SecurityAdmin)
)

// declared is all nodes, and what their attributes say to an administrator.
type declared struct {
	nodes                     []*ua.NodeID
	found                     map[space.Key]walked
	permissions, restrictions []*ua.DataValue
}

func TestPermissionsOfEveryNodeAreWhatTheServicesDo(t *testing.T) {
	files := newStorage(t, "/vault", "/open")
	files.vault.Put("key", []byte("hush"), longAgo)
	files.plant.Put("open/notice", []byte("hello"), longAgo)
	s := staffed(t, files.configure, func(c *Config) { c.AllowAnonymous = true })
	ada := s.staffSession(t, "administrator", modeEncrypted)
	var d declared
	d.nodes, d.found = walkAll(t, ada)
	d.permissions = attributeOfAll(t, ada, d.nodes, ua.AttributeIDRolePermissions)
	d.restrictions = attributeOfAll(t, ada, d.nodes, ua.AttributeIDAccessRestrictions)
	for _, k := range []space.Key{fileKey("/vault/key"), fileKey("/open/notice"), standard(id.WellKnownRole_Operator_IDentities), standard(id.AuditEventType)} {
		if d.found[k].class == 0 {
			t.Fatalf("%v is not among %d nodes", k, len(d.nodes))
		}
	}
	for _, c := range []struct {
		user  string
		mode  ua.MessageSecurityMode
		roles []uint32
	}{
		{"", modeSigned, anonymousRoles}, {"viewer", modeEncrypted, viewerRoles}, {"operator", modeEncrypted, operatorRoles},
		{"administrator", modeSigned, administratorRoles}, {"administrator", modeEncrypted, administratorRoles},
	} {
		t.Run(fmt.Sprint(c.user, c.mode), func(t *testing.T) { d.compare(t, s.staffSession(t, c.user, c.mode), c.mode, c.roles) })
	}
}

// refused reports whether a status says that the session may not, whatever else is wrong.
func refused(status ua.StatusCode) bool {
	return status == ua.StatusBadUserAccessDenied || status == ua.StatusBadSecurityModeInsufficient || status == ua.StatusBadNodeIDUnknown
}

func (d *declared) compare(t *testing.T, c *gopcua.Client, mode ua.MessageSecurityMode, roles []uint32) {
	_, reached := walkAll(t, c)
	browsed, written := childrenOfAll(t, c, d.nodes), writeAll(t, c, d.nodes)
	values := attributeOfAll(t, c, d.nodes, ua.AttributeIDValue)
	own := attributeOfAll(t, c, d.nodes, ua.AttributeIDUserRolePermissions)
	all := attributeOfAll(t, c, d.nodes, ua.AttributeIDRolePermissions)
	for i, node := range d.nodes {
		k, may := space.KeyOf(node), granted(t, d.permissions[i], roles...)
		if own[i].Status == ua.StatusOK && (granted(t, own[i]) != may || len(structures[any](t, own[i])) != len(roles)) {
			t.Errorf("%v: UserRolePermissions give %#x, RolePermissions %#x", node, uint32(granted(t, own[i])), uint32(may))
		}
		if r := ua.AccessRestrictionType(d.restrictions[i].Value.Uint()); r&ua.AccessRestrictionTypeEncryptionRequired != 0 && mode != modeEncrypted {
			may &= ua.PermissionTypeBrowse | ua.PermissionTypeReadRolePermissions
			if r&ua.AccessRestrictionTypeApplyRestrictionsToBrowse != 0 {
				may = 0
			}
		}
		expect := func(what string, bit ua.PermissionType, did bool) {
			if did != (may&bit != 0) {
				t.Errorf("%v has the permissions %#x, but %s: %v", node, uint32(may), what, did)
			}
		}
		expect("it is browsed", ua.PermissionTypeBrowse, !refused(browsed[i].StatusCode))
		expect("it is found", ua.PermissionTypeBrowse, reached[k].class != 0)
		expect("an attribute is read", ua.PermissionTypeBrowse, own[i].Status == ua.StatusOK)
		expect("RolePermissions is read", ua.PermissionTypeReadRolePermissions, all[i].Status == ua.StatusOK)
		expect("it is written", ua.PermissionTypeWrite, !refused(written[i]) && written[i] != ua.StatusBadNotWritable && written[i] != ua.StatusBadAttributeIDInvalid)
		switch at := d.found[k]; at.class {
		case ua.NodeClassVariable:
			expect("it is read", ua.PermissionTypeRead, !refused(values[i].Status))
		case ua.NodeClassMethod:
			// With more arguments than any method takes, so that none runs.
			r, err := c.Call(within(t), &ua.CallMethodRequest{ObjectID: at.parent, MethodID: node, InputArguments: slices.Repeat([]*ua.Variant{ua.MustVariant(true)}, 20)})
			if err != nil {
				t.Fatal(err)
			}
			if r.StatusCode != ua.StatusBadNotExecutable && reached[space.KeyOf(at.parent)].class != 0 {
				expect("it is called", ua.PermissionTypeCall, !refused(r.StatusCode))
			}
		}
	}
}

func writeAll(t *testing.T, c *gopcua.Client, nodes []*ua.NodeID) []ua.StatusCode {
	t.Helper()
	return inBatches(t, nodes, 250, func(batch []*ua.NodeID) ([]ua.StatusCode, error) {
		req := &ua.WriteRequest{}
		for _, n := range batch {
			req.NodesToWrite = append(req.NodesToWrite, &ua.WriteValue{NodeID: n, AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{}})
		}
		r, err := c.Write(within(t), req)
		if err != nil {
			return nil, err
		}
		return r.Results, nil
	})
}

func TestPermissionsOfSomeNodes(t *testing.T) {
	s := staffed(t)
	probe, operator, ada := s.staffSession(t, "", modeSigned), s.staffSession(t, "operator", modeSigned), s.staffSession(t, "administrator", modeSigned)
	const browse, inspect, read, hear, call = 1, 2, 32, 2048, 4096 // Part 3 §8.55
	for _, c := range []struct {
		node                 uint32
		attribute            ua.AttributeID
		probe, operator, ada ua.PermissionType
	}{
		{id.Server_ServiceLevel, ua.AttributeIDUserRolePermissions, read, browse | read, browse | read | inspect},
		{id.Server, ua.AttributeIDUserRolePermissions, 0, browse | hear | call, browse | hear | call | inspect},
		{id.Server_RequestServerStateChange, ua.AttributeIDUserRolePermissions, 0, browse, browse | call | inspect},
		{id.BaseEventType, ua.AttributeIDUserRolePermissions, 0, browse | hear | call, browse | hear | call | inspect},
		{id.AuditEventType, ua.AttributeIDUserRolePermissions, 0, browse, browse | hear | call | inspect},
		{id.AuditActivateSessionEventType, ua.AttributeIDUserRolePermissions, 0, browse, browse | hear | call | inspect},
		{id.OPCUANamespaceMetadata_DefaultUserRolePermissions, ua.AttributeIDValue, read, browse | read | hear | call, browse | read | hear | call | inspect},
	} {
		for client, want := range map[*gopcua.Client]ua.PermissionType{probe: c.probe, operator: c.operator, ada: c.ada} {
			if got := granted(t, attributeOf(t, client, c.node, c.attribute)); got != want {
				t.Errorf("i=%d: %#x, want %#x", c.node, uint32(got), uint32(want))
			}
		}
	}
	defaults := attributeOf(t, ada, id.OPCUANamespaceMetadata_DefaultRolePermissions, ua.AttributeIDValue)
	if got := granted(t, defaults, id.WellKnownRole_Observer); got != browse|read|hear|call {
		t.Errorf("an Observer has %#x by default", uint32(got))
	}
	if got := attributeOf(t, probe, id.OPCUANamespaceMetadata_DefaultAccessRestrictions, ua.AttributeIDValue).Value.Value(); got != uint16(4) {
		t.Errorf("DefaultAccessRestrictions is %v, want SessionRequired", got)
	}
	if got := attributeOf(t, ada, id.AuditActivateSessionEventType, ua.AttributeIDAccessRestrictions).Value.Value(); got != uint16(7) {
		t.Errorf("an audit event type has the restrictions %v, want signing, encryption and a session", got)
	}
	r, err := ada.Call(within(t), &ua.CallMethodRequest{
		ObjectID: standard(id.Server_ServerCapabilities_RoleSet).NodeID(), MethodID: standard(id.Server_ServerCapabilities_RoleSet_AddRole).NodeID(),
	})
	if err != nil || r.StatusCode != ua.StatusBadNotExecutable {
		t.Errorf("AddRole: %+v, %v", r, err)
	}
}

func TestIdentitiesAreTheUsersInForce(t *testing.T) {
	var shared atomic.Pointer[login.Shared]
	list := t.TempDir() + "/list"
	s := staffed(t, func(c *Config) {
		var err error
		if c.Users, err = login.Open(list, login.Options{Roles: server.RoleNames(), Shared: shared.Load}); err != nil {
			t.Fatal(err)
		}
	})
	for name, role := range map[string]string{"administrator": "administrator", "operator": "operator", "bob": "administrator"} {
		if err := login.Add(list, server.RoleNames(), login.User{Name: name, Role: role}, []byte("lovelace")); err != nil {
			t.Fatal(err)
		}
	}
	ada := s.staffSession(t, "administrator", modeEncrypted)
	expect := func(want map[uint32]string) {
		t.Helper()
		for node, want := range want {
			var got []string
			for _, r := range structures[*ua.IdentityMappingRuleType](t, attributeOf(t, ada, node, ua.AttributeIDValue)) {
				got = append(got, fmt.Sprintf("%d:%s", r.CriteriaType, r.Criteria))
			}
			if strings.Join(got, " ") != want {
				t.Errorf("i=%d has %q, want %q", node, got, want)
			}
		}
	}
	expect(map[uint32]string{
		id.WellKnownRole_Anonymous_IDentities: "5: 6:", id.WellKnownRole_AuthenticatedUser_IDentities: "6:",
		id.WellKnownRole_SecurityAdmin_IDentities: "1:administrator 1:bob",
	})
	hash, _ := login.Hash([]byte("lovelace"))
	group, err := login.NewShared([]login.Login{
		{User: login.User{Name: "bob", Role: "viewer"}, Hash: hash}, {User: login.User{Name: "eve", Role: "operator"}, Fingerprint: strings.Repeat("ab", 32)},
	}, server.RoleNames())
	if err != nil {
		t.Fatal(err)
	}
	shared.Store(group)
	eve := " 2:" + strings.Repeat("AB", 32)
	expect(map[uint32]string{
		id.WellKnownRole_Observer_IDentities:       "6: 1:administrator 1:bob 1:operator" + eve,
		id.WellKnownRole_Operator_IDentities:       "1:administrator 1:operator" + eve,
		id.WellKnownRole_ConfigureAdmin_IDentities: "1:administrator", id.WellKnownRole_SecurityAdmin_IDentities: "1:administrator",
	})
	if n := len(childrenOfAll(t, ada, []*ua.NodeID{standard(id.Server_ServerCapabilities_RoleSet).NodeID()})[0].References); n != 8 {
		t.Errorf("the RoleSet has %d components, want six roles and two methods", n)
	}
	for _, c := range []struct {
		user string
		mode ua.MessageSecurityMode
		want ua.StatusCode
	}{
		{"administrator", modeEncrypted, ua.StatusOK}, {"administrator", modeSigned, ua.StatusBadSecurityModeInsufficient},
		{"operator", modeEncrypted, ua.StatusBadUserAccessDenied},
	} {
		client := connect(t, s.url, s.staff(t, c.user, c.mode)...)
		read := attributeOf(t, client, id.WellKnownRole_Operator_IDentities, ua.AttributeIDValue)
		if monitored := <-monitorEvery(t, client, id.WellKnownRole_Operator_IDentities, 1000); read.Status != c.want || monitored.Status != c.want {
			t.Errorf("%s, %v: read %v, monitored %v; want %v", c.user, c.mode, read.Status, monitored.Status, c.want)
		}
	}
}
