package interop

import (
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"quorate/testkit"
)

// identity is the certificate of an application or of a person, in a PKI folder as node-opcua has them.
type identity struct {
	uri  string
	der  []byte
	key  *rsa.PrivateKey
	pki  string
	cert string // file
	pem  string // file of the key
}

// newIdentity makes a self-signed certificate that a member would take once it is trusted, unless change makes it another.
func newIdentity(t *testing.T, uri string, key *rsa.PrivateKey, change func(*x509.Certificate)) identity {
	t.Helper()
	made := testkit.NewCertificate(t, uri, nil, key, func(c *x509.Certificate) {
		c.DNSNames, c.NotAfter = []string{"localhost"}, time.Now().Add(365*24*time.Hour)
		c.KeyUsage |= x509.KeyUsageCertSign
		if change != nil {
			change(c)
		}
	})
	return identityOf(t, uri, made.Raw, key)
}

// identityOf puts a certificate and its key into a PKI folder.
func identityOf(t *testing.T, uri string, der []byte, key *rsa.PrivateKey) identity {
	t.Helper()
	i := identity{uri: uri, der: der, key: key, pki: filepath.Join(t.TempDir(), "pki")}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	i.cert, i.pem = filepath.Join(i.pki, "own", "certs", "client_certificate.pem"), filepath.Join(i.pki, "own", "private", "private_key.pem")
	writePEM(t, i.cert, "CERTIFICATE", i.der)
	writePEM(t, i.pem, "PRIVATE KEY", private)
	return i
}

func writePEM(t *testing.T, file, kind string, content []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content}), 0o600); err != nil {
		t.Fatal(err)
	}
}

// administrator works at a member's data directory, with the command that operators use.
type administrator struct{ binary, dataDir string }

func (a administrator) quorate(t *testing.T, arguments ...string) []byte {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), a.binary, append(arguments, "--data-dir", a.dataDir)...).Output()
	if err != nil {
		t.Fatalf("%v: %v", arguments, err)
	}
	return out
}

// trust has the member trust applications, by their files or fingerprints.
func (a administrator) trust(t *testing.T, what ...string) {
	t.Helper()
	a.quorate(t, append([]string{"pki", "trust"}, what...)...)
}

// state is where the member has a certificate: trusted, rejected, or empty.
func (a administrator) state(t *testing.T, fingerprint string) string {
	t.Helper()
	var list struct {
		Certificates []struct{ State, Fingerprint string }
	}
	if err := json.Unmarshal(a.quorate(t, "pki", "list", "-o", "json"), &list); err != nil {
		t.Fatal(err)
	}
	for _, c := range list.Certificates {
		if c.Fingerprint == fingerprint {
			return c.State
		}
	}
	return ""
}

// addUser lets somebody log in by password.
func (a administrator) addUser(t *testing.T, name, role, password string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
		t.Fatal(err)
	}
	a.quorate(t, "pki", "user", "add", name, "--role", role, "--password-file", file)
}

// addPerson lets somebody log in by certificate.
func (a administrator) addPerson(t *testing.T, name, role string, person identity) {
	t.Helper()
	a.quorate(t, "pki", "user", "add", name, "--role", role, "--certificate", person.cert)
}
