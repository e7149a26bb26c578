package interop

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/devgroup"
	"quorate/testkit"
)

const (
	// An item asks for sampleInterval, and is followed for so many samples.
	sampleInterval = 200 * time.Millisecond
	samples        = 5
	// newcomers is how many subscriptions are made after a restart, before an old id is asked for.
	newcomers = 8
)

// site is a running group, and clients that do to it what happens in a plant.
type site struct {
	group        *devgroup.Group
	binary, data string
	known        map[string]identity // by client

	ctx   context.Context
	table *compatibility
	node  *talk
	// Clients talk to the server. First is the other one of its set.
	first, server, witness devgroup.Member
	// renewed are other certificates for the ApplicationUris of known.
	renewed map[string]identity
	// untrusted has been turned away.
	untrusted identity
}

// siteCheck is a row: the name of a check in site.mjs, and gopcua's, where that client can show it.
type siteCheck struct {
	step
	node   string
	gopcua func(s *site, t *testing.T)
}

var siteChecks = []siteCheck{
	{step{"Subscription", "TransferSubscriptions", "anonymous: to the same ApplicationUri with a renewed certificate, and to no other"}, "transfer", (*site).transfer},
	{step{"Subscription", "TransferSubscriptions", "anonymous, without security: BadUserAccessDenied"}, "transferPlain", (*site).transferPlain},
	{step{"Attribute", "Read", "serverId is the ApplicationUri, no CurrentServerId, and a witness has the plain ServerRedundancyType"}, "redundancy", (*site).redundancy},
	{step{"MonitoredItem", "CreateMonitoredItems", "no interval is revised downwards, and items that join bring no extra values"}, "sampling", (*site).sampling},
	{step{"Attribute", "Read", "diagnostics of the server, and for administrators alone of sessions and subscriptions"}, "diagnostics", (*site).diagnostics},
	{step{"Attribute", "Read", "returnDiagnostics names the status of an operation"}, "returnDiagnostics", nil},
	{step{"Session", "ActivateSession", "a request before it closes the session"}, "early", (*site).early},
	{step{"Session", "CreateSession", "a response above maxResponseMessageSize: BadResponseTooLarge"}, "responseSize", (*site).responseSize},
	{step{"Discovery", "GetEndpoints", "an unknown host name gets the default URL"}, "unknownHost", (*site).unknownHost},
	{step{"Attribute", "Read", "the RoleSet names an administrator under SecurityAdmin, to administrators alone"}, "roleSet", (*site).roleSet},
	{step{"Attribute", "Read", "RolePermissions and UserRolePermissions say who may call RequestServerStateChange"}, "permissions", (*site).permissions},
	{step{"Subscription", "Publish", "an audit event tells an administrator who was refused a write"}, "audit", (*site).audit},
	{step{"Method", "Call", "GetRejectedList has a certificate that was turned away, for administrators alone"}, "rejected", (*site).rejected},
	{step{"Method", "Call", "AddCertificate at another member, and the TrustList is read with it"}, "trustList", nil},
}

// run makes all checks, and compares what ran with the table in docs.
func (s *site) run(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), scenarioLimit)
	t.Cleanup(cancel)
	s.ctx, s.table = ctx, newCompatibility()
	s.first, s.server, s.witness = s.group.Members[0], s.group.Members[1], s.group.Members[2]
	s.renewed = map[string]identity{}
	for client, known := range s.known {
		s.renewed[client] = newIdentity(t, known.uri, testkit.RSAKey(t, 2048), nil)
		s.administrator().trust(t, s.renewed[client].cert)
	}
	s.addToGroup(t, siteAdministrator, "administrator", longPassword)
	g := &guarded{contender: gopcuaContender(s.server.OPCUA, "127.0.0.1"), endpoint: s.server.OPCUA, known: s.known[gopcua]}
	testkit.Eventually(t, "the administrator is let in", func() bool { return g.attempt(ctx, t, g.by(siteAdministrator, longPassword)).Read == "Good" })
	s.untrusted = newIdentity(t, "urn:quorate:interop:untrusted", testkit.RSAKey(t, 2048), nil)
	g.channelRefused(ctx, t, attempt{security: encrypted, application: s.untrusted}, ua.StatusBadSecurityChecksFailed)
	s.startNode(t)
	for _, c := range siteChecks {
		s.row(t, nodeOPCUA, c.step, func(t *testing.T) { s.askNode(t, c.node) })
		if c.gopcua != nil {
			s.row(t, gopcua, c.step, func(t *testing.T) { c.gopcua(s, t) })
		}
	}
	s.logins(t)
	s.restart(t)
	if !t.Failed() {
		checkPart(t, plantPart, s.table.services(t))
	}
}

func (s *site) administrator() administrator {
	return administrator{s.binary, filepath.Join(s.data, s.server.ID)}
}

// row runs a case and, if all is well, marks it in the table.
func (s *site) row(t *testing.T, client string, what step, do func(t *testing.T)) {
	if t.Run(client+"/"+what.What, do) {
		s.table.ran(client, what)
	}
}

func (s *site) startNode(t *testing.T) {
	as := func(i identity) map[string]any { return map[string]any{"pki": i.pki, "applicationUri": i.uri} }
	options := map[string]any{
		"endpoint": s.server.OPCUA, "witness": s.witness.OPCUA, "mode": encrypted.Mode, "policy": encrypted.Policy,
		"renewed": as(s.renewed[nodeOPCUA]), "stranger": as(s.known[gopcua]), "first": s.first.OPCUA, "untrusted": s.untrusted.der,
		"newcomer": newIdentity(t, "urn:quorate:interop:pushed", s.untrusted.key, nil).der,
		"interval": sampleInterval.Milliseconds(), "samples": samples, "newcomers": newcomers,
		"administrator": map[string]any{"type": ua.UserTokenTypeUserName, "userName": siteAdministrator, "password": longPassword},
	}
	maps.Copy(options, as(s.known[nodeOPCUA]))
	var said devgroup.Output
	s.node = startTalk(s.ctx, t, "site", options, &said)
	t.Cleanup(func() {
		if err := errors.Join(s.node.in.Close(), s.node.Wait()); err != nil && s.ctx.Err() == nil || t.Failed() {
			t.Errorf("node-opcua ended with %v, and said:\n%s", err, said.String())
		}
	})
}

// askNode has node-opcua make a check of site.mjs.
func (s *site) askNode(t *testing.T, check string) {
	t.Helper()
	if err := json.NewEncoder(s.node.in).Encode(map[string]string{"check": check}); err != nil {
		t.Fatal(err)
	}
	if !s.node.lines.Scan() {
		t.Fatalf("the client ended: %v", s.node.lines.Err())
	}
	var answer struct{ Error string }
	if err := json.Unmarshal(s.node.lines.Bytes(), &answer); err != nil || answer.Error != "" {
		t.Fatalf("%s: %v %s", check, err, answer.Error)
	}
}

const siteAdministrator = "ada"

var longPassword = strings.Repeat("long ", 39) + "last."

// addToGroup adds a user to the replicated state, at another member than the one that clients use.
func (s *site) addToGroup(t *testing.T, name, role, password string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
		t.Fatal(err)
	}
	add := exec.CommandContext(s.ctx, s.binary, "pki", "user", "add", name, "--group", "--role", role, "--password-file", file, "--addr", s.first.GRPC)
	if out, err := add.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// logins are those of users of the group, and of applications with odd certificates.
func (s *site) logins(t *testing.T) {
	s.addToGroup(t, "grace", "viewer", rightPassword)
	odd, key := map[string]identity{}, testkit.RSAKey(t, 2048)
	for name, o := range testkit.Oddities() {
		if o.Host == "" {
			o.Host = "localhost"
		}
		odd[name] = identityOf(t, o.URI, testkit.OddCertificate(t, o, nil, key), key)
		s.administrator().trust(t, odd[name].cert)
	}
	for _, c := range []contender{nodeContender(s.ctx, t, s.server.OPCUA), gopcuaContender(s.server.OPCUA, "127.0.0.1")} {
		g := guarded{contender: c, table: s.table, known: s.known[c.name]}
		g.row(t, "Session", "ActivateSession", "a user who was added at another member", func(t *testing.T) {
			testkit.Eventually(t, "the user is let in", func() bool { return g.attempt(s.ctx, t, g.by("grace", rightPassword)).Read == "Good" })
		})
		g.row(t, "Session", "ActivateSession", fmt.Sprintf("a password of %d bytes, encrypted in the legacy format", len(longPassword)), func(t *testing.T) {
			g.letIn(s.ctx, t, "a long password", g.by(siteAdministrator, longPassword))
		})
		with := func(names ...string) func(*testing.T) {
			return func(t *testing.T) {
				for _, name := range names {
					g.letIn(s.ctx, t, name, attempt{security: encrypted, application: odd[name]})
				}
			}
		}
		g.row(t, "Session", "CreateSession", "the ApplicationUris `http://pc7/My Panel`, `URN:pc7:panel` and `pc7 panel`",
			with("blank in the path", "capital scheme", "no scheme"))
		if c.name == gopcua {
			continue // It refuses such certificates itself.
		}
		g.row(t, "SecureChannel", "OpenSecureChannel", "a certificate with a negative serial number", with("negative serial number"))
		g.row(t, "SecureChannel", "OpenSecureChannel", "a certificate with `_`, `@` or an umlaut in a PrintableString",
			with("printable with _ and @", "printable with umlaut"))
	}
}

// restart stops the server while both clients are subscribed, and starts it again.
func (s *site) restart(t *testing.T) {
	s.askNode(t, "beforeStop")
	old, fallen := s.beforeStop(t)
	pid := s.group.PID(s.server.ID)
	if pid == 0 {
		t.Fatalf("%s does not run", s.server.ID)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	falls := step{"Subscription", "Publish", "ServiceLevel falls to 1 before a member that stops cuts the connection"}
	s.row(t, gopcua, falls, fallen)
	s.row(t, nodeOPCUA, falls, func(t *testing.T) { s.askNode(t, "stopped") })
	testkit.Eventually(t, "the member has ended", func() bool { return s.group.PID(s.server.ID) == 0 })
	if err := s.group.Restart(s.server.ID); err != nil {
		t.Fatal(err)
	}
	if err := s.group.Ready(s.ctx, s.server.ID); err != nil {
		t.Fatal(err)
	}
	stale := step{"Subscription", "TransferSubscriptions", "an id from before a restart, after others have subscribed: BadSubscriptionIdInvalid"}
	s.row(t, nodeOPCUA, stale, func(t *testing.T) { s.askNode(t, "restarted") })
	s.row(t, gopcua, stale, func(t *testing.T) { s.restarted(t, old) })
}
