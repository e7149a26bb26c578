// Package appcert reads the certificates of OPC UA applications as they are found in plants.
//
// Many break a rule of X.509 that other OPC UA stacks don't look at, and crypto/x509 refuses: a
// negative serial number, a PrintableString with "_" or "@", an umlaut in a name, an ApplicationUri
// that is no URI. Of these a mended copy is parsed, and the result gets the original's bytes back:
// signatures, fingerprints and the names by which issuers are found are always those of the
// original. Keys, validity, usages and constraints are never mended.
package appcert

import (
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"unicode/utf8"

	"golang.org/x/crypto/cryptobyte"
	der "golang.org/x/crypto/cryptobyte/asn1"
)

// The kinds of alternative names that are text (RFC 5280 §4.2.1.6).
const (
	emailName = der.Tag(0x81)
	dnsName   = der.Tag(0x82)
	uriName   = der.Tag(0x86)
)

var alternativeNames = asn1.ObjectIdentifier{2, 5, 29, 17}

// ParseChain reads DER certificates that follow each other (Part 6 §6.2.6), at least one.
func ParseChain(chain []byte) ([]*x509.Certificate, error) {
	var all []*x509.Certificate
	for rest := cryptobyte.String(chain); !rest.Empty() || len(all) == 0; {
		var one cryptobyte.String
		if !rest.ReadASN1Element(&one, der.SEQUENCE) {
			return nil, errors.New("not a certificate in DER")
		}
		c, err := Parse(one)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}

// Parse reads one DER certificate. Its field URIs is not to be relied on: see [URIs].
func Parse(raw []byte) (*x509.Certificate, error) {
	c, err := x509.ParseCertificate(raw)
	if err == nil {
		return c, nil
	}
	return parseMended(raw, err)
}

// URIs returns the URIs among a certificate's alternative names as the text that they are. That is
// how an ApplicationUri is compared (Part 4 §6.1.3); net/url would respell some.
func URIs(c *x509.Certificate) []string { return names(c, uriName) }

// URI returns the first of [URIs], or "".
func URI(c *x509.Certificate) string {
	if all := URIs(c); len(all) > 0 {
		return all[0]
	}
	return ""
}

func names(c *x509.Certificate, kind der.Tag) (found []string) {
	for _, e := range c.Extensions {
		if !e.Id.Equal(alternativeNames) {
			continue
		}
		list, _ := open(e.Value)
		for _, name := range list {
			if name.tag == kind {
				found = append(found, text(name.content))
			}
		}
	}
	return found
}

// text takes bytes for UTF-8 if they can be, and else for Latin-1.
func text(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	runes := make([]rune, len(b))
	for i, c := range b {
		runes[i] = rune(c)
	}
	return string(runes)
}

// ParseRevocationList reads a DER revocation list, whose issuer's name may be as odd as it is in
// the issuer's certificate. Otherwise such an authority would be trusted, and could revoke nothing.
func ParseRevocationList(raw []byte) (*x509.RevocationList, error) {
	list, err := x509.ParseRevocationList(raw)
	if err == nil {
		return list, nil
	}
	const issuer = 2 // After version and algorithm (RFC 5280 §5.1).
	outer, fields, ok := openSigned(raw)
	if !ok || len(fields) <= issuer {
		return nil, err
	}
	name := fields[issuer].whole
	fields[issuer] = mendName(fields[issuer], nameDepth)
	list, err = x509.ParseRevocationList(join(der.SEQUENCE, join(der.SEQUENCE, fields...), outer[1], outer[2]).whole)
	if err != nil {
		return nil, fmt.Errorf("revocation list: %w", err)
	}
	list.Raw, list.RawTBSRevocationList, list.RawIssuer = raw, outer[0].whole, name
	return list, nil
}
