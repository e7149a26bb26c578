package endpoint

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/certstore"
	"quorate/testkit"
)

// showing has gopcua show a certificate that it can't read itself: its option sets it, then fails.
func showing(der []byte) gopcua.Option {
	return func(c *gopcua.Config) error {
		_ = gopcua.Certificate(der)(c)
		return nil
	}
}

func TestOddCertificatesAndURIsAreServed(t *testing.T) {
	s := guard(t, func(c *Config) { c.AllowAnonymous = true })
	app := certificateOf(t, "urn:demo:client")
	for name, o := range testkit.Oddities() {
		der := testkit.OddCertificate(t, o, nil, app.key)
		as := func(uri string) error {
			return s.connect(t, app, basic, encrypt, ua.UserTokenTypeAnonymous, showing(der), gopcua.ApplicationURI(uri))
		}
		if err := as(o.URI); !errors.Is(err, ua.StatusBadSecurityChecksFailed) {
			t.Errorf("%s, not yet trusted: %v", name, err)
		}
		if _, err := s.applications.Trust(certstore.Fingerprint(der)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err := as(o.URI); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err := as(strings.ToUpper(o.URI)); !errors.Is(err, ua.StatusBadCertificateURIInvalid) {
			t.Errorf("%s, spelt otherwise: %v", name, err)
		}
	}
}

func TestUnreadableCertificateIsListedWithItsCause(t *testing.T) {
	s := guard(t)
	app := certificateOf(t, "urn:demo:client")
	der := bytes.Replace(app.der, []byte{0xa0, 3, 2, 1, 2}, []byte{0xa0, 3, 2, 1, 7}, 1) // Version 8.
	if err := s.connect(t, app, basic, encrypt, ua.UserTokenTypeAnonymous, showing(der)); !errors.Is(err, ua.StatusBadCertificateInvalid) {
		t.Errorf("connecting: %v", err)
	}
	const cause = "invalid version"
	list, err := s.applications.List()
	if err != nil || len(list) != 1 || list[0].State != certstore.Rejected || !strings.Contains(list[0].Problem, cause) {
		t.Fatalf("listed: %+v, %v", list, err)
	}
	if _, err := s.applications.Trust(list[0].Fingerprint); err == nil || !strings.Contains(err.Error(), cause) {
		t.Errorf("trusting it by its fingerprint: %v", err)
	}
	if _, err := certstore.ReadCertificates(list[0].File); err == nil || !strings.Contains(err.Error(), cause) {
		t.Errorf("trusting its file: %v", err)
	}
}
