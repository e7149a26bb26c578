package main

import (
	"context"
	"crypto/rsa"
	"crypto/x509"
	"net"
	"strings"
	"testing"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/opcua/space"
	"quorate/testkit"
)

// serveAs runs a server with a certificate until the test ends, and returns its URL.
func serveAs(t *testing.T, uri string, der []byte, key *rsa.PrivateKey) string {
	t.Helper()
	nodes, err := space.New([]string{space.NamespaceUA, uri})
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{
		ApplicationURI: uri, Space: nodes, Certificate: func() ([]byte, *rsa.PrivateKey) { return der, key },
		Offers: []channel.SecurityOffer{
			{PolicyURI: ua.SecurityPolicyURIBasic256Sha256, Mode: ua.MessageSecurityModeSign},
			{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- s.Serve(l) }()
	t.Cleanup(func() {
		_ = s.Shutdown(context.Background())
		<-ended
	})
	return "opc.tcp://" + l.Addr().String()
}

// TestClientAndOddCertificates is here since this program, and no package, lets crypto/x509 take
// negative serial numbers.
func TestClientAndOddCertificates(t *testing.T) {
	key := testkit.RSAKey(t, 2048)
	connect := func(url string, own []byte) error {
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
		defer cancel()
		s, err := session.Open(ctx, url, session.Options{Certificate: own, Key: key, RequestTimeout: testkit.Patience})
		if err == nil {
			s.Close()
		}
		return err
	}
	plain := testkit.NewCertificate(t, "urn:plain", nil, key, func(c *x509.Certificate) { c.DNSNames = []string{"localhost"} }).Raw
	plainURL := serveAs(t, "urn:plain", plain, key)
	usable := map[string]bool{"blank in the path": true, "capital scheme": true, "no scheme": true, "negative serial number": true}
	for name, o := range testkit.Oddities() {
		if o.Host == "" {
			o.Host = "localhost"
		}
		odd := testkit.OddCertificate(t, o, nil, key)
		if err := connect(plainURL, odd); err != nil {
			t.Errorf("%s, as the client's own: %v", name, err)
		}
		url := serveAs(t, o.URI, odd, key)
		if err := connect(url, nil); err != nil {
			t.Errorf("%s, as the server's, without security: %v", name, err)
		}
		err := connect(url, plain)
		if usable[name] != (err == nil) || err != nil && (!strings.Contains(err.Error(), "x509: ") || !strings.Contains(err.Error(), "a new one")) {
			t.Errorf("%s, as the server's: %v", name, err)
		}
	}
}
