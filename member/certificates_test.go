package member

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"quorate/client"
	uaclient "quorate/opcua/client"
	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEachThresholdOfACertificateIsLoggedOnce(t *testing.T) {
	const day = 24 * time.Hour
	var log strings.Builder
	end := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	now, c := end, &x509.Certificate{Subject: pkix.Name{CommonName: "m1"}, SerialNumber: big.NewInt(1), NotAfter: end}
	w := &certificateWatch{
		now: func() time.Time { return now }, logger: slog.New(slog.NewTextHandler(&log, nil)),
		inUse: func(now time.Time) []*quoratev1.MemberCertificate { return DescribeCertificates(UseTLS, now, c) },
	}
	for _, step := range []struct {
		left time.Duration
		want string
	}{
		{30*day + time.Second, ""}, {30 * day, "withinDays=30"}, {7*day + time.Second, ""}, {7 * day, "withinDays=7"},
		{day + time.Second, ""}, {day, "withinDays=1"}, {0, ""}, {-time.Second, "has expired"}, {-day, ""},
	} {
		log.Reset()
		now = end.Add(-step.left)
		w.look()
		w.look()
		if got := log.String(); strings.Count(got, "\n") != min(len(step.want), 1) || !strings.Contains(got, step.want) {
			t.Errorf("%s before the end the log has %q, want %q", step.left, got, step.want)
		}
	}
	c = &x509.Certificate{SerialNumber: big.NewInt(2), NotAfter: now.Add(5 * day)}
	if w.look(); !strings.Contains(log.String(), "serial=2") {
		t.Errorf("the next certificate is not warned of: %q", log.String())
	}
}

func TestOfManyAuthoritiesThoseThatEndFirstAreTold(t *testing.T) {
	var all []*x509.Certificate
	for i := range maxToldCertificates + 1 {
		all = append(all, &x509.Certificate{
			Raw: []byte{byte(i)}, Subject: pkix.Name{CommonName: strings.Repeat("x", 2*maxSubjectBytes)}, SerialNumber: big.NewInt(int64(i)), NotAfter: time.Unix(int64(-i), 0),
		})
	}
	told := DescribeCertificates(UseTLSAuthority, time.Now(), append(all, all...)...)
	if len(told) != maxToldCertificates || told[0].GetSerial() != "10" || told[1].GetSerial() != "f" || len(told[0].GetSubject()) != maxSubjectBytes {
		t.Error(told)
	}
}

// certified is a group whose members read their certificates from the directory of an authority.
type certified struct {
	dir      string
	settings []*Settings
	members  []*Member
}

// certifiedSettings are those of a member that is not in dev, on the ports of one that is.
func certifiedSettings(t *testing.T, dev *Settings, site string, set ...string) *Settings {
	t.Helper()
	var bootstrap []string
	for _, b := range dev.Bootstrap {
		bootstrap = append(bootstrap, b.Member+"="+b.Raft)
	}
	s, err := LoadSettings("", nil, append([]string{
		"member=" + dev.Member, "site=" + site, "dataDir=" + dev.DataDir, "bootstrap=" + strings.Join(bootstrap, ","),
		"grpc.address=" + dev.GRPC.Address, "http.address=" + dev.HTTP.Address, "opcua.address=" + dev.OPCUA.Address, "raft.address=" + dev.Raft.Address,
	}, set...))
	noError(t, err)
	return s
}

// newCertified issues the certificates of three members and of the administrator ada.
func newCertified(t *testing.T, set ...string) *certified {
	t.Helper()
	g := &certified{dir: t.TempDir()}
	noError(t, pki.Init(g.dir, "test"))
	_, _, err := pki.Issue(g.dir, pki.IssueRequest{Person: "ada", Role: pki.RoleAdministrator})
	noError(t, err)
	hosts := []string{"127.0.0.1"}
	for _, dev := range devSettings(t, 3) {
		cert, key, err := pki.Issue(g.dir, pki.IssueRequest{Member: dev.Member, Hosts: hosts})
		noError(t, err)
		applicationCert, applicationKey, err := pki.IssueApplication(g.dir, pki.ApplicationRequest{Member: dev.Member, Hosts: hosts})
		noError(t, err)
		g.settings = append(g.settings, certifiedSettings(t, dev, "test", append([]string{
			"tls.ca=" + g.file(pki.AuthorityFile), "tls.cert=" + cert, "tls.key=" + key,
			"opcua.ca=" + g.file(pki.ApplicationAuthorityFile), "opcua.cert=" + applicationCert, "opcua.key=" + applicationKey,
		}, set...)...))
	}
	return g
}

func (g *certified) file(name string) string { return filepath.Join(g.dir, name) }

func (g *certified) start(t *testing.T) {
	t.Helper()
	for _, s := range g.settings {
		g.members = append(g.members, run(t, s))
	}
	testkit.Eventually(t, "all have announced themselves", func() bool {
		state := g.members[0].node.Local().State
		return len(state.Members()) == len(g.members) && !state.Unannounced()
	})
}

// shows waits until a member shows m3, and nobody else, as refused for a reason; or nobody at all.
func (g *certified) shows(t *testing.T, at int, reason string) {
	t.Helper()
	var got []string
	if !testkit.Within(testkit.Patience, func() bool {
		members, err := g.members[at].node.Members(t.Context())
		noError(t, err)
		got = nil
		for _, m := range members {
			if m.GetRefused() != "" || reason == "" && !m.GetReachable() {
				got = append(got, m.GetId()+": "+m.GetRefused())
			}
		}
		return reason == "" && len(got) == 0 || reason != "" && len(got) == 1 && strings.HasPrefix(got[0], "m3: ") && strings.Contains(got[0], reason)
	}) {
		t.Fatalf("m%d shows %q as refused, want m3 with %q", at+1, got, reason)
	}
}

// put replaces a file in one step.
func put(t *testing.T, file string, content []byte) {
	t.Helper()
	noError(t, os.WriteFile(file+".new", content, 0o600))
	noError(t, os.Rename(file+".new", file))
}

func contentOf(t *testing.T, file string) []byte {
	t.Helper()
	content, err := os.ReadFile(file)
	noError(t, err)
	return content
}

// resign has the authority of dir sign a changed copy of a member's certificate.
func resign(t *testing.T, dir string, s *Settings, change func(*x509.Certificate)) []byte {
	t.Helper()
	authority, err := tls.LoadX509KeyPair(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca.key"))
	noError(t, err)
	pair, err := tls.LoadX509KeyPair(s.TLS.Cert, s.TLS.Key)
	noError(t, err)
	pair.Leaf.SerialNumber = nil
	change(pair.Leaf)
	der, err := x509.CreateCertificate(rand.Reader, pair.Leaf, authority.Leaf, pair.Leaf.PublicKey, authority.PrivateKey)
	noError(t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func TestRefusedMemberIsShownWithTheReason(t *testing.T) {
	t.Parallel()
	g, other := newCertified(t), t.TempDir()
	noError(t, pki.Init(other, "test"))
	m3 := g.settings[2]
	m3.TLS.CA = g.file("both.pem")
	put(t, m3.TLS.CA, append(contentOf(t, g.file("ca.pem")), contentOf(t, filepath.Join(other, "ca.pem"))...))
	sound := contentOf(t, m3.TLS.Cert)
	g.start(t)
	mend := func() {
		t.Helper()
		put(t, m3.TLS.Cert, sound)
		g.shows(t, 0, "")
		g.shows(t, 2, "")
	}
	g.shows(t, 0, "")

	put(t, m3.TLS.Cert, resign(t, other, m3, func(*x509.Certificate) {}))
	g.shows(t, 0, "unknown authority")
	g.shows(t, 2, "does not accept the certificate of m3")
	mend()

	// The others can call it, and it can't call them.
	put(t, m3.TLS.Cert, resign(t, g.dir, m3, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }))
	g.shows(t, 0, "lacks the extended key usage clientAuth")
	mend()

	// It can call them, and they can't call it.
	put(t, m3.TLS.Cert, resign(t, g.dir, m3, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }))
	g.shows(t, 0, "incompatible key usage")
	mend()

	put(t, m3.TLS.Cert, resign(t, g.dir, m3, func(c *x509.Certificate) { c.URIs[0].Path = "/member/m9" }))
	g.shows(t, 0, `the peer is member "m9", not "m3"`)
	mend()

	ending := resign(t, g.dir, m3, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(4 * time.Second) })
	put(t, m3.TLS.Cert, ending)
	g.members[2].certificates.inUse(time.Now()) // It takes none that has expired.
	g.shows(t, 0, "it expired at ")
	g.shows(t, 2, "it expired at ")
	mend()
}

func TestDocumentedAuthorityForProduction(t *testing.T) {
	t.Parallel()
	dir, script := t.TempDir(), ""
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllSubmatch(contentOf(t, "../docs/certificates.md"), -1) {
		script += string(block[1])
	}
	sh := exec.CommandContext(t.Context(), "sh", "-ec", script)
	sh.Dir, sh.Env = dir, append(os.Environ(), "AUTHORITY_PASSWORD=of this test")
	if out, err := sh.CombinedOutput(); err != nil {
		t.Fatalf("the commands, which need openssl: %v\n%s", err, out)
	}
	var files []string
	for key, name := range map[string]string{
		"tls.ca": "tls-ca.pem", "tls.cert": "m1.pem", "tls.key": "m1.key", "opcua.ca": "opcua-ca.pem", "opcua.cert": "m1-opcua.pem", "opcua.key": "m1-opcua.key",
	} {
		files = append(files, key+"="+filepath.Join(dir, name))
	}
	s := certifiedSettings(t, devSettings(t, 1)[0], "plant.example", files...)
	run(t, s)
	ada, err := client.Open(t.Context(), client.Options{
		Endpoints: []string{s.GRPC.Address}, CAFile: s.TLS.CA, CertFile: filepath.Join(dir, "ada.pem"), KeyFile: filepath.Join(dir, "ada.key"),
	})
	noError(t, err)
	defer ada.Close()
	answer, err := ada.Members().ListMembers(t.Context(), &quoratev1.ListMembersRequest{})
	noError(t, err)
	var got []string
	for _, c := range answer.GetMembers()[0].GetCertificates() {
		got = append(got, c.GetUse()+": "+c.GetSubject())
	}
	if want := "[tls: m1 tls-authority: Quorate tls authority 1 opcua: Quorate m1 opcua-authority: Quorate opcua authority 1]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
	// The member takes its own kind as a client, as it must for probes.
	_, err = uaclient.Read(t.Context(), asApplication(t, s, s), "ServiceLevel")
	noError(t, err)
	if exposed := s.ExposedSecrets(); len(exposed) > 0 {
		t.Error(exposed)
	}
}

// asApplication is how the OPC UA application of one member reaches another, with a user.
func asApplication(t *testing.T, own, at *Settings) uaclient.Config {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(own.OPCUA.Cert, own.OPCUA.Key)
	noError(t, err)
	noError(t, login.Add(UserFile(at.DataDir), server.RoleNames(), login.User{Name: "panel", Role: "viewer"}, []byte("of this test")))
	return uaclient.Config{Endpoint: at.OPCUA.EndpointURL, Options: session.Options{
		Certificate: pair.Certificate[0], Key: pair.PrivateKey.(*rsa.PrivateKey), User: "panel", Password: "of this test",
	}}
}
