package appcert

import (
	"bytes"
	"crypto/x509"
	"slices"
	"strings"
	"testing"

	"quorate/testkit"
)

func TestOddCertificatesAreReadAsTheyAre(t *testing.T) {
	key := testkit.RSAKey(t, 2048)
	for name, o := range testkit.Oddities() {
		raw := testkit.OddCertificate(t, o, nil, key)
		chain, err := ParseChain(slices.Concat(raw, raw))
		if err != nil || len(chain) != 2 {
			t.Fatalf("%s: %d certificates, %v", name, len(chain), err)
		}
		c := chain[1]
		if !bytes.Equal(c.Raw, raw) || !bytes.Contains(raw, c.RawSubject) || !key.PublicKey.Equal(c.PublicKey) {
			t.Errorf("%s: not the original's bytes or key", name)
		}
		if err := c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if URI(c) != o.URI || !slices.Equal(c.DNSNames, []string{o.Host}) || o.NegativeSerial != (c.SerialNumber.Int64() == testkit.OddSerial) {
			t.Errorf("%s: URI %q, hosts %q, serial number %v", name, URI(c), c.DNSNames, c.SerialNumber)
		}
		if want := strings.ReplaceAll(o.Name, "\xfc", "ü"); want != "" && c.Subject.CommonName != want {
			t.Errorf("%s: named %q, want %q", name, c.Subject.CommonName, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	key := testkit.RSAKey(f, 2048)
	for _, o := range testkit.Oddities() {
		f.Add(testkit.OddCertificate(f, o, nil, key))
	}
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, raw []byte) {
		if list, err := ParseRevocationList(raw); err == nil && !bytes.Contains(raw, list.RawTBSRevocationList) {
			t.Error("what is signed of the list is not the original's")
		}
		c, err := Parse(raw)
		if err != nil {
			if _, strict := x509.ParseCertificate(raw); strict == nil {
				t.Errorf("a good certificate is refused: %v", err)
			}
			return
		}
		URIs(c)
		if !bytes.Equal(c.Raw, raw) || !bytes.Contains(raw, c.RawTBSCertificate) || !bytes.Contains(c.RawTBSCertificate, c.RawSubjectPublicKeyInfo) {
			t.Error("what is signed, or the key, is not the original's")
		}
	})
}
