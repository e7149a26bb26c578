package pki

import (
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"math/big"
	"slices"
)

// Marks are what a certificate is revoked by.
type Marks struct {
	// Serial is in lower-case hex, and Issuer is the issuer's common name.
	Serial, Issuer string
	// Fingerprints are SHA-256 sums in lower-case hex. The first is that of the bytes as they are.
	// A holder can change these without spoiling the signature, so the others are of the bytes that
	// its authority may have handed out.
	Fingerprints []string
}

// MarksOf returns the marks of a certificate.
func MarksOf(certificate *x509.Certificate) Marks {
	m := Marks{Serial: new(big.Int).Abs(certificate.SerialNumber).Text(16), Issuer: certificate.Issuer.CommonName}
	for _, der := range encodingsOf(certificate) {
		sum := sha256.Sum256(der)
		m.Fingerprints = append(m.Fingerprints, hex.EncodeToString(sum[:]))
	}
	m.Fingerprints = slices.Compact(m.Fingerprints)
	return m
}

// ReadMarks returns those of the first certificate in a file, in PEM or DER.
func ReadMarks(file string) (Marks, error) {
	content, err := readFile(file)
	if err != nil {
		return Marks{}, err
	}
	if all, err := x509.ParseCertificates(content); err == nil && len(all) > 0 {
		return MarksOf(all[0]), nil
	}
	all, err := readCertificates(file)
	if err != nil {
		return Marks{}, err
	}
	return MarksOf(all[0]), nil
}

// signedCertificate is the outer shape of a certificate (RFC 5280 §4.1).
type signedCertificate struct {
	Signed, Algorithm asn1.RawValue
	Signature         asn1.BitString
}

// encodingsOf returns a certificate as it is, and without what follows its signature, with each
// signature that is as good.
func encodingsOf(certificate *x509.Certificate) [][]byte {
	all := [][]byte{certificate.Raw}
	var outer signedCertificate
	if _, err := asn1.Unmarshal(certificate.Raw, &outer); err != nil {
		return all
	}
	for _, signature := range equalSignatures(certificate.Signature) {
		outer.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
		if der, err := asn1.Marshal(outer); err == nil {
			all = append(all, der)
		}
	}
	return all
}

// equalSignatures returns a signature and, for ECDSA's (r, s), also (r, n-s). The order n is that
// of the issuer's curve, which a certificate does not name.
func equalSignatures(signature []byte) [][]byte {
	all := [][]byte{signature}
	var pair struct{ R, S *big.Int }
	if _, err := asn1.Unmarshal(signature, &pair); err != nil {
		return all
	}
	for _, curve := range []elliptic.Curve{elliptic.P224(), elliptic.P256(), elliptic.P384(), elliptic.P521()} {
		twin := pair
		twin.S = new(big.Int).Sub(curve.Params().N, pair.S)
		if der, err := asn1.Marshal(twin); err == nil && twin.S.Sign() > 0 {
			all = append(all, der)
		}
	}
	return all
}
