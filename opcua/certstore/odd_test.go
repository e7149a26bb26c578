package certstore

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/appcert"
	"quorate/testkit"
)

func TestOddAuthoritySignsAndRevokes(t *testing.T) {
	valid := func(c *x509.Certificate) { c.NotBefore, c.NotAfter = now.Add(-time.Hour), now.Add(time.Hour) }
	odd := testkit.Oddity{Name: "plant_ca", NameTag: asn1.TagPrintableString, NegativeSerial: true}
	root, err := appcert.Parse(testkit.OddCertificate(t, odd, nil, keys[0](), valid, authority))
	if err != nil {
		t.Fatal(err)
	}
	// crypto/x509 signs with the name that it is given, and only testkit reads the result back.
	ca, plain := party{Certificate: root, Key: keys[0]()}, make509(t, "panel", nil, keys[1]())
	leaf, err := x509.CreateCertificate(nil, plain.Certificate, root, plain.Key.Public(), ca.Key)
	if err != nil {
		t.Fatal(err)
	}
	s := open(t, Options{})
	s.put(t, trustedCerts, "ca.der", root.Raw)
	if got := s.Verify(leaf); got != ua.StatusOK {
		t.Errorf("as signed: %v", got)
	}
	// The mended copies of these two are the same.
	retagged := bytes.Replace(leaf, []byte("\x13\x05panel"), []byte("\x0c\x05panel"), 1)
	if got := s.Verify(retagged); got != ua.StatusBadCertificateInvalid {
		t.Errorf("changed after it was signed: %v", got)
	}
	s.put(t, trustedCRLs, "ca.crl", crl(t, ca, now.Add(time.Hour), plain))
	if got := s.Verify(leaf); got != ua.StatusBadCertificateRevoked {
		t.Errorf("revoked: %v", got)
	}
}

func TestLogNamesWhyACertificateIsUnreadable(t *testing.T) {
	var log bytes.Buffer
	s := open(t, Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	der := bytes.Replace(make509(t, "panel", nil, keys[0]()).Raw, []byte{0xa0, 3, 2, 1, 2}, []byte{0xa0, 3, 2, 1, 7}, 1)
	if got := s.Verify(der); got != ua.StatusBadCertificateInvalid || !strings.Contains(log.String(), "invalid version") {
		t.Errorf("%v, with the log %q", got, log.String())
	}
}
