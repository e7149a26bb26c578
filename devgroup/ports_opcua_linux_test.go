package devgroup

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"quorate/opcua/login"
	"quorate/opcua/session"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const portPassword = "correct horse battery staple"

// visitor is an OPC UA application at an endpoint.
type visitor struct {
	t           testing.TB
	url, uri    string
	key         *rsa.PrivateKey
	certificate []byte
	dial        func(context.Context) (net.Conn, error)
}

func newVisitor(t testing.TB, url, uri string) *visitor {
	key := testkit.RSAKey(t, 2048)
	return &visitor{t: t, url: url, uri: uri, key: key, certificate: testkit.NewCertificate(t, uri, nil, key).Raw}
}

// open logs in over a secured channel; without a user, anonymously.
func (v *visitor) open(ctx context.Context, policy, user, password string) (*session.Session, error) {
	s, err := session.Open(ctx, v.url, session.Options{Policy: policy, Certificate: v.certificate, Key: v.key, User: user, Password: password, Dial: v.dial})
	if err == nil {
		v.t.Cleanup(s.Close)
	}
	return s, err
}

func (v *visitor) stay(policy, user string) (s *session.Session) {
	succeeds(v.t, user+" logs in", func(ctx context.Context) (err error) {
		s, err = v.open(ctx, policy, user, portPassword)
		return err
	})
	return s
}

// reads checks what a session gets of a node for everybody and of one for administrators.
func reads(t testing.TB, s *session.Session, administers bool) {
	t.Helper()
	values, err := s.Read(t.Context(), ua.NewNumericNodeID(0, id.Server_ServiceLevel), ua.NewNumericNodeID(0, id.Server_ServerDiagnostics_SubscriptionDiagnosticsArray))
	noError(t, err)
	if values[0].Status != ua.StatusOK || (values[1].Status == ua.StatusOK) != administers {
		t.Errorf("an administrator (%t) reads %v and %v", administers, values[0].Status, values[1].Status)
	}
}

func sessionEnds(t testing.TB, s *session.Session) {
	t.Helper()
	testkit.Eventually(t, "the session ends", func() bool {
		_, err := s.Read(t.Context(), ua.NewNumericNodeID(0, id.Server_ServiceLevel))
		return errors.Is(err, ua.StatusBadSessionIDInvalid)
	})
}

// enrol trusts an application, and adds the users PREFIXviewer and PREFIXadministrator.
func enrol(t testing.TB, administrator *grpc.ClientConn, v *visitor, prefix string) {
	hash, err := login.Hash([]byte(portPassword))
	noError(t, err)
	request := &quoratev1.ChangeTrustRequest{RequestId: rand.Text(), PutItems: []*quoratev1.TrustItem{{Store: "applications", Kind: "trusted", Der: v.certificate}}}
	for _, role := range []string{"viewer", "administrator"} {
		request.PutLogins = append(request.PutLogins, &quoratev1.Login{Name: prefix + role, Role: role, PasswordHash: hash})
	}
	succeeds(t, "the trust is changed", func(ctx context.Context) error {
		_, err := quoratev1.NewTrustServiceClient(administrator).ChangeTrust(ctx, request)
		return err
	})
}

func (s *securedSite) checkOPCUA(r *portRow) {
	s.need(r)
	r.says(whoConnects, "trusted applications; anybody, to list the endpoints")
	r.says(whatIsAsked, "a trusted certificate, a signed channel, a login")
	r.says(whatHeCanDo, "what [his user's role](#opc-ua) permits")
	r.says(whenItEnds, "a user's session ends, an application's channel ends; neither gets a new one")
	s.checkEndpoint(r, siteM1, "own-")
}

func (s *securedSite) checkAddress(r *portRow) {
	s.need(r)
	for column := range portColumns {
		r.says(column, "as for OPC UA")
	}
	testkit.Eventually(r, "m1 has the address", func() bool { return s.holds(0) })
	s.checkEndpoint(r, siteShared, "shared-")
}

func (s *securedSite) checkEndpoint(r *portRow, ip, prefix string) {
	v := newVisitor(r, "opc.tcp://"+ip+siteOPC, "urn:demo:"+prefix+"panel")
	v.dial = func(ctx context.Context) (net.Conn, error) { return s.desk.Dial(ctx, ip+siteOPC) }
	// Open has listed the endpoints by the time it is told that.
	refused := func(what, policy, user, password string, want error) {
		r.Helper()
		succeeds(r, what+" is refused", func(ctx context.Context) error {
			_, err := v.open(ctx, policy, user, password)
			if err == nil {
				r.Fatalf("%s is let in", what)
			} else if want != nil && !errors.Is(err, want) {
				return err
			}
			return nil
		})
	}
	const secured = session.Basic256Sha256
	refused("an unknown application", secured, prefix+"viewer", portPassword, ua.StatusBadSecurityChecksFailed)
	enrol(r, s.ada, v, prefix)
	viewer, administrator := v.stay(secured, prefix+"viewer"), v.stay(secured, prefix+"administrator")
	refused("a channel without security", "None", prefix+"viewer", portPassword, nil)
	refused("an anonymous user", secured, "", "", nil)
	refused("a wrong password", secured, prefix+"viewer", "a wrong password", ua.StatusBadUserAccessDenied)
	reads(r, viewer, false)

	revoke(r, s.ada, "person", prefix+"viewer")
	sessionEnds(r, viewer)
	refused("a revoked user", secured, prefix+"viewer", portPassword, ua.StatusBadUserAccessDenied)
	reads(r, administrator, true)
	revoke(r, s.ada, "application", v.uri)
	ends(r, "the channel", func() { <-administrator.Done() })
	refused("a revoked application", secured, prefix+"administrator", portPassword, ua.StatusBadSecurityChecksFailed)
}

// devSite is one member in dev.
type devSite struct {
	t      *testing.T // of all rows
	group  *Group
	anyone *grpc.ClientConn
}

func (d *devSite) need(r *portRow) Member {
	if d.group == nil {
		binary, err := Built()
		noError(r, err)
		options := Options{Binary: binary, Data: d.t.TempDir(), BasePort: testkit.Ports(d.t)}
		noError(r, onLastingThread(d.t, func() (err error) {
			d.group, err = Serve(d.t.Context(), options, 1, func(string) map[string]any { return nil })
			return err
		}))
		d.t.Cleanup(func() { noError(d.t, d.group.Stop()) })
		d.anyone, err = Dial(d.group.Members[0])
		noError(r, err)
		d.t.Cleanup(func() { d.anyone.Close() })
	}
	return d.group.Members[0]
}

// onlyAtLoopback checks the member's configuration with another host in place of an address's.
func (d *devSite) onlyAtLoopback(r *portRow, setting, address string) {
	config, err := os.ReadFile(filepath.Join(d.group.options.Data, "m1.yaml"))
	noError(r, err)
	file := filepath.Join(r.TempDir(), "m1.yaml")
	noError(r, os.WriteFile(file, []byte(strings.ReplaceAll(string(config), address, strings.Replace(address, "127.0.0.1", siteM1, 1))), 0o600))
	out, err := exec.CommandContext(r.Context(), d.group.options.Binary, "config", "check", file).CombinedOutput()
	if err == nil || !strings.Contains(string(out), setting) || !strings.Contains(string(out), "loopback") {
		r.Errorf("%s at another address: %v: %s", setting, err, out)
	}
}

func (d *devSite) checkPlainPorts(r *portRow) {
	m := d.need(r)
	raft := d.group.options.address(raftPorts, 1)
	r.says(whoConnects, "[this machine](#dev)")
	for setting, address := range map[string]string{"raft.address": raft, "grpc.address": m.GRPC, "http.address": m.HTTP} {
		d.onlyAtLoopback(r, setting, address)
	}
	get := func(host string, want int) {
		succeeds(r, fmt.Sprint(host, " gets ", want), func(ctx context.Context) error {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.HTTP+"/v1/revocations", nil)
			noError(r, err)
			request.Host = host
			response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
			if err != nil {
				return err
			}
			if response.Body.Close(); response.StatusCode != want {
				return errors.New(response.Status)
			}
			return nil
		})
	}
	r.says(whatIsAsked, "nothing but a loopback name as Host")
	get("plant.example", http.StatusForbidden)

	r.says(whatHeCanDo, "all that a member or an administrator can")
	r.says(whenItEnds, "it never is")
	revoke(r, d.anyone, "person", "anonymous")
	get("localhost", http.StatusOK)
	answers(r, "anybody", codes.OK, listRevocations(d.anyone))
	conn, err := net.Dial("tcp", raft)
	noError(r, err)
	defer conn.Close()
	if !isServedAsMember(conn) {
		r.Error("the raft port asks for something")
	}
}

func (d *devSite) checkOPCUA(r *portRow) {
	m := d.need(r)
	r.says(whoConnects, "this machine")
	d.onlyAtLoopback(r, "opcua.address", strings.TrimPrefix(m.OPCUA, "opc.tcp://"))
	r.says(whatIsAsked, "nothing")
	r.says(whatHeCanDo, "read; with a login, what its role permits")
	v := newVisitor(r, m.OPCUA, "urn:demo:panel")
	anonymous := v.stay("None", "")
	enrol(r, d.anyone, v, "dev-")
	administrator := v.stay(session.Basic256Sha256, "dev-administrator")
	reads(r, administrator, true)
	r.says(whenItEnds, "a user's session ends; anonymous ones go on")
	revoke(r, d.anyone, "person", "dev-administrator")
	sessionEnds(r, administrator)
	reads(r, anonymous, false)
}
