package session

import (
	"context"
	"crypto/rsa"
	"crypto/x509"
	"net"
	"testing"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
	"quorate/opcua/server"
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

func TestClientAndOddCertificates(t *testing.T) {
	key := testkit.RSAKey(t, 2048)
	connect := func(url string, own []byte, anyHost bool) error {
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
		defer cancel()
		s, err := Open(ctx, url, Options{Certificate: own, Key: key, AllowMismatch: anyHost, RequestTimeout: testkit.Patience})
		if err == nil {
			s.Close()
		}
		return err
	}
	plain := testkit.NewCertificate(t, "urn:plain", nil, key, func(c *x509.Certificate) { c.DNSNames = []string{"localhost"} }).Raw
	plainURL := serveAs(t, "urn:plain", plain, key)
	for name, o := range testkit.Oddities() {
		if o.Host == "" {
			o.Host = "localhost"
		}
		odd := testkit.OddCertificate(t, o, nil, key)
		if err := connect(plainURL, odd, false); err != nil {
			t.Errorf("%s, as the client's own: %v", name, err)
		}
		url := serveAs(t, o.URI, odd, key)
		if err := connect(url, nil, false); err != nil {
			t.Errorf("%s, as the server's, without security: %v", name, err)
		}
		if err := connect(url, plain, o.Host != "localhost"); err != nil {
			t.Errorf("%s, as the server's: %v", name, err)
		}
	}
}
