package endpoint

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/pki"
)

// divert leads a client's first connection, that of discovery, to one server, and its second to
// another. sent waits until both have ended, and gives what the client sent on the second.
func divert(t *testing.T, discovery, rest string) (port string, sent func() []byte) {
	l := listen(t)
	var heard bytes.Buffer
	var running sync.WaitGroup
	running.Go(func() {
		for i, to := range []string{discovery, rest} {
			from, err := l.Accept()
			if err != nil {
				return
			}
			onward, err := net.Dial("tcp", strings.TrimPrefix(to, "opc.tcp://"))
			if err != nil {
				t.Error(err, from.Close())
				return
			}
			record := []io.Writer{io.Discard, &heard}[i]
			running.Go(func() { _, _ = io.Copy(onward, io.TeeReader(from, record)); _ = onward.Close() })
			running.Go(func() { _, _ = io.Copy(from, onward); _ = from.Close() })
		}
	})
	_, port, _ = net.SplitHostPort(l.Addr().String())
	return port, func() []byte {
		_ = l.Close()
		running.Wait()
		return heard.Bytes()
	}
}

// TestClientNamesItsUserToTheServerThatIsMeant uses channels that don't encrypt, so that the relay
// sees the name that goes with the password.
func TestClientNamesItsUserToTheServerThatIsMeant(t *testing.T) {
	const user = "ada-lovelace"
	start := func(shown certificate, change func(*Config)) string {
		g := guard(t, func(c *Config) {
			c.AllowNone, c.AllowAnonymous, c.Applications = true, true, nil
			c.ApplicationURI, c.Certificate = uriOf("m1"), shown.give
			if change != nil {
				change(c)
			}
		})
		if err := login.Add(g.list, server.RoleNames(), login.User{Name: user, Role: "viewer"}, []byte("analytical")); err != nil {
			t.Fatal(err)
		}
		return g.url
	}
	der, key, err := pki.EnsureApplicationCertificate(t.TempDir(), uriOf("m1"), []string{"press-4.example"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	own, app := certificateOf(t, uriOf("m1")), certificateOf(t, "urn:demo:client")
	right, otherHost, otherURI := start(own, nil), start(certificate{der, key}, nil), start(certificateOf(t, uriOf("m2")), nil)
	fewer := start(own, func(c *Config) { c.AllowNone = false })
	renamed := start(own, func(c *Config) { c.ApplicationURI = uriOf("m2") })
	for name, c := range map[string]struct {
		discovery, session, host, policy, uri string
		want                                  error
		always                                bool // AllowMismatch doesn't help
	}{
		"the one that is meant":          {right, right, "127.0.0.1", session.Basic256Sha256, uriOf("m1"), nil, false},
		"by another name of loopback":    {right, right, "localhost", session.Basic256Sha256, "", nil, false},
		"another host":                   {otherHost, otherHost, "127.0.0.1", session.Basic256Sha256, "", ua.StatusBadCertificateHostNameInvalid, false},
		"another host, without security": {otherHost, otherHost, "127.0.0.1", session.None, "", ua.StatusBadCertificateHostNameInvalid, false},
		"another one's certificate":      {otherURI, otherURI, "127.0.0.1", session.Basic256Sha256, "", ua.StatusBadCertificateURIInvalid, false},
		"another application":            {right, right, "127.0.0.1", session.Basic256Sha256, uriOf("m2"), ua.StatusBadServerURIInvalid, false},
		"an endpoint was hidden":         {fewer, right, "127.0.0.1", session.Basic256Sha256, "", ua.StatusBadSecurityChecksFailed, false},
		"another name in the session":    {right, renamed, "127.0.0.1", session.Basic256Sha256, "", ua.StatusBadSecurityChecksFailed, false},
		"another key for the password":   {right, otherHost, "127.0.0.1", session.None, "", ua.StatusBadCertificateInvalid, true},
	} {
		for _, allow := range []bool{false, true} {
			o := session.Options{Policy: c.policy, Certificate: app.der, Key: app.key, User: user, Password: "analytical", ApplicationURI: c.uri, AllowMismatch: allow}
			if c.policy != session.None {
				o.Mode = session.Sign
			}
			want := c.want
			if allow && !c.always {
				want = nil
			}
			port, sent := divert(t, c.discovery, c.session)
			s, err := session.Open(within(t), "opc.tcp://"+net.JoinHostPort(c.host, port), o)
			if err == nil {
				s.Close()
			}
			if !errors.Is(err, want) || errors.Is(err, session.ErrMismatch) != (want != nil && !c.always) {
				t.Errorf("%s, AllowMismatch %v: %v, want %v", name, allow, err, want)
			}
			if named := bytes.Contains(sent(), []byte(user)); named != (want == nil) {
				t.Errorf("%s, AllowMismatch %v: the login was sent: %v", name, allow, named)
			}
		}
	}
	// Without security, whoever knows the server is asked about the key for the password.
	unknown := errors.New("not the known one")
	_, err = session.Open(within(t), right, session.Options{User: user, Password: "analytical", VerifyRecipient: func(_ string, shown []byte) error {
		if !bytes.Equal(shown, own.der) {
			t.Error("asked about another certificate")
		}
		return unknown
	}})
	if !errors.Is(err, unknown) {
		t.Errorf("%v, want %v", err, unknown)
	}
}
