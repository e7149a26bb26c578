package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"slices"
	"testing"
)

func TestAFingerprintHoldsForOtherEncodingsOfACertificate(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(0x0a1f), Subject: pkix.Name{CommonName: "Plant CA"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	var outer signedCertificate
	var pair struct{ R, S *big.Int }
	_, _ = asn1.Unmarshal(der, &outer)
	_, _ = asn1.Unmarshal(outer.Signature.Bytes, &pair)
	longer, _ := asn1.Marshal([]any{outer.Signed, outer.Algorithm, outer.Signature, 1})
	pair.S.Sub(elliptic.P256().Params().N, pair.S)
	signature, _ := asn1.Marshal(pair)
	twin, _ := asn1.Marshal([]any{outer.Signed, outer.Algorithm, asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}})

	for name, raw := range map[string][]byte{"as issued": der, "with a further field": longer, "with the other signature": twin} {
		c, err := x509.ParseCertificate(raw)
		if err != nil || c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) != nil {
			t.Fatalf("%s, it is no good certificate: %v", name, err)
		}
		m := MarksOf(c)
		if m.Serial != "a1f" || m.Issuer != "Plant CA" || m.Fingerprints[0] != fmt.Sprintf("%x", sha256.Sum256(raw)) ||
			!slices.Contains(m.Fingerprints, fmt.Sprintf("%x", sha256.Sum256(der))) {
			t.Errorf("%s, it has the marks %v", name, m)
		}
	}
}
