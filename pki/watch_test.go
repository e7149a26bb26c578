package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"quorate/testkit"
)

// signed returns an authority's certificate, or that of spiffe://demo/PATH, that lasts for a time.
func signed(t testing.TB, path string, by *testkit.Certificate, lasts time.Duration) *testkit.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "holder"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(lasts),
		URIs: []*url.URL{{Scheme: "spiffe", Host: "demo", Path: path}},
	}
	if path == "" {
		template.Subject.CommonName, template.KeyUsage = "authority", x509.KeyUsageCertSign|x509.KeyUsageCRLSign
		template.IsCA, template.BasicConstraintsValid = true, true
	}
	if by == nil {
		by = &testkit.Certificate{Certificate: template, Key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, by.Certificate, key.Public(), by.Key)
	if err != nil {
		t.Fatal(err)
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &testkit.Certificate{Certificate: certificate, Key: key}
}

// crlOf returns a list, in DER, that was made at a time and is good for an hour.
func crlOf(t testing.TB, by *testkit.Certificate, at time.Time, revoked ...*testkit.Certificate) []byte {
	t.Helper()
	list := &x509.RevocationList{Number: big.NewInt(at.Unix()), ThisUpdate: at, NextUpdate: at.Add(time.Hour)}
	for _, c := range revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: c.SerialNumber, RevocationTime: at})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, by.Certificate, by.Key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}

// watched is the credentials of a member that trusts two authorities of one name.
type watched struct {
	*Credentials
	t           *testing.T
	dir         string
	root, other *testkit.Certificate
	changed     chan struct{}
	name        atomic.Value // who is revoked
	reports     chan error
}

func newWatched(t *testing.T) *watched {
	t.Helper()
	w := &watched{
		t: t, dir: t.TempDir(), root: signed(t, "", nil, 48*time.Hour), other: signed(t, "", nil, 48*time.Hour),
		changed: make(chan struct{}), reports: make(chan error, 100),
	}
	w.put("ca", encodeCertificate(w.root.Raw), encodeCertificate(w.other.Raw))
	w.renew()
	var err error
	if w.Credentials, err = Load(filepath.Join(w.dir, "own"), filepath.Join(w.dir, "own"), filepath.Join(w.dir, "ca")); err != nil {
		t.Fatal(err)
	}
	if err := w.UseCRLs([]string{w.put("crl", crlOf(t, w.root, time.Now()))}); err != nil {
		t.Fatal(err)
	}
	w.OnCRL(func(_ string, err error) { w.reports <- err })
	w.SetRevoked(func(who Identity, _ []*x509.Certificate) error {
		if who.Name == w.name.Load() {
			return errors.New("revoked by name")
		}
		return nil
	})
	ended := make(chan struct{})
	go func() { w.Watch(t.Context(), func() <-chan struct{} { return w.changed }); close(ended) }()
	t.Cleanup(func() { <-ended })
	return w
}

// renew gives the member a new certificate, in one file with its key.
func (w *watched) renew() {
	own := signed(w.t, "/member/m1", w.root, 24*time.Hour)
	key, _ := x509.MarshalPKCS8PrivateKey(own.Key)
	w.put("own", pem.EncodeToMemory(&pem.Block{Type: keyBlock, Bytes: key}), encodeCertificate(own.Raw))
}

func (w *watched) put(name string, parts ...[]byte) string {
	file := filepath.Join(w.dir, name)
	if err := errors.Join(os.WriteFile(file+".new", slices.Concat(parts...), keyMode), os.Rename(file+".new", file)); err != nil {
		w.t.Fatal(err)
	}
	return file
}

// connect returns a tracked connection of whoever shows a chain, and tells when it is closed.
func (w *watched) connect(use Use, chain ...*testkit.Certificate) (conn *Conn, closed *atomic.Bool) {
	near, far := net.Pipe()
	conn, closed = w.Track(near, use), &atomic.Bool{}
	var shown []*x509.Certificate
	for _, c := range chain {
		shown = append(shown, c.Certificate)
	}
	_ = conn.Secured(shown)
	go func() { _, _ = io.Copy(io.Discard, far); closed.Store(true) }()
	w.t.Cleanup(func() { conn.Close() })
	return conn, closed
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestConnectionsEndWithinASecond(t *testing.T) {
	for why, end := range map[string]func(w *watched, issuer *testkit.Certificate){
		"revoked by name": func(w *watched, _ *testkit.Certificate) { w.name.Store("m2"); w.changed <- struct{}{} },
		"authority's CRL": func(w *watched, issuer *testkit.Certificate) { w.put("crl", crlOf(w.t, w.other, time.Now(), issuer)) },
		"has expired":     func(_ *watched, issuer *testkit.Certificate) { pass(time.Until(issuer.NotAfter)) },
		"no longer trust": func(w *watched, _ *testkit.Certificate) { w.put("ca", encodeCertificate(w.root.Raw)) },
	} {
		for _, use := range []Use{AcceptedPublic, AcceptedMember, DialledMember} {
			testkit.Bubble(t, func(t *testing.T) {
				w := newWatched(t)
				issuer := signed(t, "", w.other, time.Minute)
				leaf := signed(t, "/member/m2", issuer, time.Hour)
				conn, closed := w.connect(use, leaf, issuer)
				_, bystander := w.connect(use, signed(t, "/member/m3", w.root, time.Hour))
				if pass(time.Second + time.Millisecond); closed.Load() || len(w.Peers()) != 3 {
					t.Fatalf("%s, use %d: it has ended for nothing: %v", why, use, conn.Refusal())
				}
				end(w, issuer)
				pass(time.Second - time.Millisecond)
				if err := conn.Refusal(); !closed.Load() || bystander.Load() || err == nil || !strings.Contains(err.Error(), why) || len(w.Peers()) != 2 {
					t.Errorf("%s, use %d: closed %v, the bystander's %v: %v", why, use, closed.Load(), bystander.Load(), err)
				}
				again, closed := w.connect(use, leaf, issuer)
				if pass(lingerNew); again.Refusal() == nil || !closed.Load() {
					t.Errorf("%s, use %d: a new connection is taken", why, use)
				}
			})
		}
	}
}

func TestARevocationWaitsForNoLook(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := newWatched(t)
		_, closed := w.connect(AcceptedMember, signed(t, "/member/m2", w.root, time.Hour))
		synctest.Wait()
		w.name.Store("m2")
		w.changed <- struct{}{}
		if pass(time.Nanosecond); !closed.Load() {
			t.Error("it is open")
		}
	})
}

func TestConnectionsRetireBeforeTheirCertificatesEnd(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := newWatched(t)
		person := signed(t, "/role/viewer", w.root, 5*time.Minute)
		early, _ := w.connect(AcceptedPublic, person)
		member, _ := w.connect(DialledMember, signed(t, "/member/m2", w.root, time.Hour))
		w.renew()
		if pass(5*time.Minute - retireLead); early.Retiring() || !member.Retiring() || member.Refusal() != nil {
			t.Errorf("after a renewal a caller's retires: %v; a member's: %v, %v", early.Retiring(), member.Retiring(), member.Refusal())
		}
		late, _ := w.connect(AcceptedPublic, person)
		if pass(retireLead / 2); !early.Retiring() || late.Retiring() {
			t.Errorf("the early one retires: %v; the late one: %v", early.Retiring(), late.Retiring())
		}
		if pass(time.Second); !late.Retiring() || late.Refusal() != nil {
			t.Errorf("the late one retires: %v, %v", late.Retiring(), late.Refusal())
		}
	})
}

func TestTheLastGoodCRLStays(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := newWatched(t)
		listed, now := signed(t, "/member/m2", w.root, 24*time.Hour), time.Now()
		asPEM := func(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}) }
		told := func(want string, refused bool) {
			t.Helper()
			pass(time.Second)
			if len(w.reports) != 1 {
				t.Fatalf("%q: %d reports", want, len(w.reports))
			}
			if err := <-w.reports; (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
			if conn, _ := w.connect(AcceptedMember, listed); (conn.Refusal() != nil) != refused {
				t.Errorf("after %q the listed certificate is refused: %v", want, conn.Refusal())
			}
		}
		w.put("crl", crlOf(t, w.other, now, listed))
		told("", false) // The other authority has no say over it.
		w.put("crl", asPEM(crlOf(t, w.other, now)), asPEM(crlOf(t, w.root, now, listed)))
		told("", true)
		for want, content := range map[string][]byte{
			"no known authority": crlOf(t, signed(t, "", nil, time.Hour), now),
			"no revocation list": nil,
			"cut short":          slices.Concat(asPEM(crlOf(t, w.other, now)), asPEM(crlOf(t, w.root, now))[:60]),
			"older than":         crlOf(t, w.root, now.Add(-time.Minute)),
			"larger than":        make([]byte, MaxCRLBytes+1),
		} {
			w.put("crl", content)
			told(want, true)
		}
		_ = os.Remove(filepath.Join(w.dir, "crl"))
		told("no such file", true)
		pass(time.Hour)
		told("is outdated", true)
		w.put("crl", crlOf(t, w.root, time.Now()))
		told("", false)
	})
}

func FuzzParseCRLs(f *testing.F) {
	root := signed(f, "", nil, time.Hour)
	der := crlOf(f, root, time.Now(), root)
	f.Add(der)
	f.Add(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}))
	f.Fuzz(func(t *testing.T, content []byte) {
		if lists, err := parseCRLs(content, []*x509.Certificate{root.Certificate}); (err == nil) != (len(lists) > 0) {
			t.Errorf("%d lists, and %v", len(lists), err)
		}
	})
}
