package certstore

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

func TestAnEditionEndsWithAChangeOrAnExpiry(t *testing.T) {
	lasts := func(d time.Duration) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.NotAfter = now.Add(d) }
	}
	root := make509(t, "root", nil, keys[0](), authority, lasts(3*time.Minute))
	short, long := make509(t, "short", &root, keys[1](), lasts(time.Minute)), make509(t, "long", &root, keys[1]())
	clock := now
	s := open(t, Options{})
	s.o.Now, s.o.RequireRevocationLists = func() time.Time { return clock }, true
	edition := s.Edition()
	step := func(when string, after time.Duration, another bool, of party, want ua.StatusCode) {
		t.Helper()
		clock = now.Add(after)
		before := edition
		if edition = s.Edition(); (edition != before) != another {
			t.Errorf("%s: another edition: %v", when, !another)
		}
		if got := edition.Verify(of.Raw); got != want {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}
	s.put(t, trustedCerts, "root", root.Raw)
	s.put(t, trustedCRLs, "list", crl(t, root, now.Add(2*time.Minute)))
	step("new files", 0, true, short, ua.StatusOK)
	step("its last moment", time.Minute, false, short, ua.StatusOK)
	step("it has expired", time.Minute+time.Second, true, short, ua.StatusBadCertificateTimeInvalid)
	step("nothing new", 2*time.Minute, false, long, ua.StatusOK)
	step("the list is out of date", 2*time.Minute+time.Second, true, long, ua.StatusBadCertificateRevocationUnknown)
	step("the authority has expired", 4*time.Minute, true, long, ua.StatusBadCertificateIssuerTimeInvalid)
	step("nothing is left to expire", time.Hour, false, long, ua.StatusBadCertificateIssuerTimeInvalid)
}
