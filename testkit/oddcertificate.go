package testkit

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"testing"
)

// Oddity is what a certificate from the field has and crypto/x509 would not write.
type Oddity struct {
	// URI and Host are alternative names, byte for byte.
	URI, Host string
	// Name is the common name, byte for byte, as the ASN.1 type NameTag.
	Name    string
	NameTag int
	// NegativeSerial makes the serial number OddSerial.
	NegativeSerial bool
}

// OddSerial is the negative serial number of an Oddity.
const OddSerial = -0x0102030405060708

// OddCertificate is NewCertificate with an oddity, in DER. The signer's key is an RSA key.
func OddCertificate(t testing.TB, o Oddity, issuer *Certificate, key *rsa.PrivateKey, changes ...func(*x509.Certificate)) []byte {
	t.Helper()
	must := func(b []byte, err error) []byte {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	// Stand-ins of the same length are written first, and then replaced.
	standIn := func(letter, of string) []byte { return bytes.Repeat([]byte(letter), len(of)) }
	tagged := func(class, tag int, b []byte) []byte {
		return must(asn1.Marshal(asn1.RawValue{Class: class, Tag: tag, Bytes: b}))
	}
	const dns, uri, context = 2, 6, asn1.ClassContextSpecific
	made := NewCertificate(t, "urn:odd", issuer, key, append(changes, func(c *x509.Certificate) {
		c.SerialNumber = big.NewInt(-OddSerial)
		if o.Name != "" {
			c.Subject = pkix.Name{CommonName: string(standIn("n", o.Name))}
		}
		names := []asn1.RawValue{{FullBytes: tagged(context, uri, standIn("u", o.URI))}, {FullBytes: tagged(context, dns, standIn("h", o.Host))}}
		c.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 17}, Value: must(asn1.Marshal(names))}}
	})...)
	signed := made.RawTBSCertificate
	replace := func(from, to []byte) { signed = bytes.ReplaceAll(signed, from, to) }
	replace(tagged(context, uri, standIn("u", o.URI)), tagged(context, uri, []byte(o.URI)))
	replace(tagged(context, dns, standIn("h", o.Host)), tagged(context, dns, []byte(o.Host)))
	if o.Name != "" {
		replace(tagged(0, asn1.TagPrintableString, standIn("n", o.Name)), tagged(0, o.NameTag, []byte(o.Name)))
	}
	if o.NegativeSerial {
		replace(must(asn1.Marshal(big.NewInt(-OddSerial))), must(asn1.Marshal(big.NewInt(OddSerial))))
	}
	var signer crypto.Signer = key
	if issuer != nil {
		signer = issuer.Key
	}
	sum := sha256.Sum256(signed)
	raw := bytes.Replace(made.Raw, made.RawTBSCertificate, signed, 1)
	return bytes.Replace(raw, made.Signature, must(signer.Sign(rand.Reader, sum[:], crypto.SHA256)), 1)
}

// Oddities are those that public reports tell of, by a name for each.
func Oddities() map[string]Oddity {
	const uri = "urn:pc7:panel"
	return map[string]Oddity{
		"blank in the path":       {URI: "http://pc7/My Panel"},
		"capital scheme":          {URI: "URN:pc7:panel"},
		"no scheme":               {URI: "pc7 panel"},
		"blank in the host":       {URI: "http://pc 7/panel"},
		"umlaut in the URI":       {URI: "urn:büro:panel"},
		"umlaut in the host name": {URI: uri, Host: "büro"},
		"negative serial number":  {URI: uri, NegativeSerial: true},
		"printable with _ and @":  {URI: uri, Name: "my_panel@pc7", NameTag: asn1.TagPrintableString},
		"printable with umlaut":   {URI: uri, Name: "Büro", NameTag: asn1.TagPrintableString},
		"Latin-1 as UTF-8":        {URI: uri, Name: "B\xfcro", NameTag: asn1.TagUTF8String},
	}
}
