package member

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
	"quorate/opcua/session"
	"quorate/pki"
	"quorate/testkit"
)

// putFile replaces a file as those do who deploy certificates.
func putFile(t *testing.T, file string, content []byte) {
	t.Helper()
	must(t, os.WriteFile(file+".new", content, 0o600))
	must(t, os.Rename(file+".new", file))
}

func TestApplicationFilesAreFollowed(t *testing.T) {
	t.Parallel()
	g := &pushGroup{t: t, key: testkit.RSAKey(t, 2048), all: devSettings(t, 1, "opcua.trustAll=false")}
	s, old, next := g.all[0], g.authority("urn:old"), g.authority("urn:next")
	asPEM := func(c *testkit.Certificate) []byte {
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
	}
	s.OPCUA.CA = filepath.Join(t.TempDir(), "ca.pem")
	putFile(t, s.OPCUA.CA, asPEM(old))
	var log bytes.Buffer
	a, err := (&parts{settings: s, logger: NewLogger(s, &log)}).application()
	must(t, err)
	both := slices.Concat(asPEM(old), asPEM(next))
	for _, step := range []struct {
		name    string
		content []byte
		refused bool
		trusted []*testkit.Certificate
	}{
		{"two side by side", both, false, []*testkit.Certificate{old, next}},
		{"half written", both[:len(both)-100], true, []*testkit.Certificate{old, next}},
		{"empty", nil, true, []*testkit.Certificate{old, next}},
		{"the new one alone", asPEM(next), false, []*testkit.Certificate{next}},
	} {
		log.Reset()
		putFile(t, s.OPCUA.CA, step.content)
		for _, by := range []*testkit.Certificate{old, next} {
			if got := a.trusted.Verify(g.issue(by, g.key).Raw); (got == ua.StatusOK) != slices.Contains(step.trusted, by) {
				t.Errorf("%s: a client of %s: %v", step.name, by.Subject, got)
			}
		}
		_, authorities := a.inUse()
		if len(authorities) != len(step.trusted) || (strings.Count(log.String(), "authorities is refused") == 1) != step.refused {
			t.Errorf("%s: %d authorities, and the log has %s", step.name, len(authorities), &log)
		}
	}

	first, _ := a.inUse()
	putFile(t, pki.ApplicationCertificateFile(OPCUADir(s.DataDir)), g.issue(next, g.key).Raw)
	if chain, _ := a.inUse(); !chain[0].Equal(first[0]) || !strings.Contains(log.String(), "the key beside it is not its own") {
		t.Errorf("a certificate for another key was taken, or nobody was told: %s", &log)
	}
}

func TestOpenChannelsOutliveTheMembersCertificate(t *testing.T) {
	t.Parallel()
	g := &pushGroup{t: t, key: testkit.RSAKey(t, 2048), all: devSettings(t, 1)}
	g.members = openAll(t, g.all...)
	s := g.all[0]
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	var sent renewalCounter
	opened, err := session.Open(ctx, s.OPCUA.EndpointURL, session.Options{
		Policy: session.Basic256Sha256, Certificate: testkit.NewCertificate(t, "urn:demo:panel", nil, g.key).Raw, Key: g.key,
		TokenLifetime: 2 * channel.DefaultMinTokenLifetime,
		Wrap:          func(c *net.TCPConn) (net.Conn, error) { sent.Conn = c; return &sent, nil },
	})
	must(t, err)
	defer opened.Close()

	renewed := g.issue(nil, g.key)
	key, err := x509.MarshalPKCS8PrivateKey(g.key)
	must(t, err)
	putFile(t, filepath.Join(OPCUADir(s.DataDir), "own", "application.key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
	putFile(t, pki.ApplicationCertificateFile(OPCUADir(s.DataDir)), renewed.Raw)
	if !bytes.Equal(g.served(0).ServerCertificate, renewed.Raw) {
		t.Fatal("the former certificate is served")
	}
	before := sent.opens.Load()
	testkit.Eventually(t, "the client renews its token", func() bool { return sent.opens.Load() > before })
	_, err = opened.Read(ctx, ua.NewNumericNodeID(0, id.Server_ServiceLevel)) // It is behind the renewal on the wire.
	must(t, err)
}

// renewalCounter counts the OpenSecureChannel requests that a client has sent.
type renewalCounter struct {
	net.Conn
	opens atomic.Int32
}

func (c *renewalCounter) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if bytes.HasPrefix(b, []byte("OPNF")) {
		c.opens.Add(1)
	}
	return n, err
}
