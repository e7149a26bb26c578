package appcert

import (
	"bytes"
	"crypto/x509"
	"math/big"
	"slices"

	"golang.org/x/crypto/cryptobyte"
	der "golang.org/x/crypto/cryptobyte/asn1"
)

// The fields of a TBSCertificate after its version, and the tags of the optional ones that matter
// here (RFC 5280 §4.1).
const (
	serialField   = 0
	issuerField   = 2
	subjectField  = 4
	versionTag    = der.Tag(0xa0)
	extensionsTag = der.Tag(0xa3)
	visibleString = der.Tag(26)
	// nameDepth is how deep the strings of a name lie: in a sequence of sets of sequences.
	nameDepth = 3
)

// alternativeNamesID is alternativeNames in DER.
var alternativeNamesID = []byte{0x06, 0x03, 0x55, 0x1d, 0x11}

// element is a DER value.
type element struct {
	tag            der.Tag
	whole, content []byte
}

func split(content cryptobyte.String) (parts []element, ok bool) {
	for !content.Empty() {
		var e element
		var whole cryptobyte.String
		if !content.ReadAnyASN1Element(&whole, &e.tag) {
			return nil, false
		}
		e.whole = whole
		whole.ReadAnyASN1((*cryptobyte.String)(&e.content), nil)
		parts = append(parts, e)
	}
	return parts, true
}

// open returns the parts of what has to be exactly one sequence.
func open(sequence []byte) ([]element, bool) {
	one, _ := split(sequence)
	if len(one) != 1 || one[0].tag != der.SEQUENCE {
		return nil, false
	}
	return split(one[0].content)
}

// openSigned returns what is signed, algorithm and signature, and the fields of the first.
func openSigned(raw []byte) (outer, fields []element, ok bool) {
	if outer, _ = open(raw); len(outer) != 3 {
		return nil, nil, false
	}
	fields, ok = open(outer[0].whole)
	return outer, fields, ok
}

func wrap(tag der.Tag, content []byte) element {
	var b cryptobyte.Builder
	b.AddASN1(tag, func(b *cryptobyte.Builder) { b.AddBytes(content) })
	whole, _ := b.Bytes() // What can't be encoded is missing from the copy, which is then refused.
	return element{tag, whole, content}
}

func join(tag der.Tag, parts ...element) element {
	var content []byte
	for _, p := range parts {
		content = append(content, p.whole...)
	}
	return wrap(tag, content)
}

// parseMended parses a mended copy of a certificate that crypto/x509 refused.
func parseMended(raw []byte, refusal error) (*x509.Certificate, error) {
	outer, all, ok := openSigned(raw)
	fields := all
	if len(all) > 0 && all[0].tag == versionTag {
		fields = all[1:]
	}
	if !ok || len(fields) <= subjectField {
		return nil, refusal
	}
	serial := new(big.Int)
	if number := cryptobyte.String(fields[serialField].whole); !number.ReadASN1Integer(serial) {
		return nil, refusal
	}
	issuer, subject := fields[issuerField], fields[subjectField]
	fields[serialField] = wrap(der.INTEGER, []byte{1})
	fields[issuerField], fields[subjectField] = mendName(issuer, nameDepth), mendName(subject, nameDepth)
	var alternatives []byte
	if last := &fields[len(fields)-1]; last.tag == extensionsTag {
		*last, alternatives = mendExtensions(*last)
	}
	c, err := x509.ParseCertificate(join(der.SEQUENCE, join(der.SEQUENCE, all...), outer[1], outer[2]).whole)
	if err != nil {
		return nil, err // It names what is wrong beyond mending.
	}
	c.Raw, c.RawTBSCertificate, c.RawIssuer, c.RawSubject = raw, outer[0].whole, issuer.whole, subject.whole
	c.SerialNumber = serial
	for i, e := range c.Extensions {
		if e.Id.Equal(alternativeNames) {
			c.Extensions[i].Value = alternatives
		}
	}
	c.DNSNames, c.EmailAddresses = names(c, dnsName), names(c, emailName)
	return c, nil
}

// mendName makes UTF8Strings of the strings of single bytes that lie so deep in e.
func mendName(e element, depth int) element {
	if depth == 0 {
		if e.tag == der.PrintableString || e.tag == der.IA5String || e.tag == der.UTF8String || e.tag == visibleString {
			return wrap(der.UTF8String, []byte(text(e.content)))
		}
		return e
	}
	parts, ok := split(e.content)
	if !ok {
		return e
	}
	for i, p := range parts {
		parts[i] = mendName(p, depth-1)
	}
	return join(e.tag, parts...)
}

// mendExtensions takes the alternative names that are text out, and returns all as they were.
func mendExtensions(e element) (mended element, alternatives []byte) {
	extensions, ok := open(e.content)
	if !ok {
		return e, nil
	}
	for i, extension := range extensions {
		parts, _ := open(extension.whole)
		if len(parts) < 2 || !bytes.Equal(parts[0].whole, alternativeNamesID) {
			continue
		}
		value := &parts[len(parts)-1]
		list, ok := open(value.content)
		if !ok {
			return e, nil
		}
		alternatives = value.content
		list = slices.DeleteFunc(list, func(n element) bool { return n.tag == emailName || n.tag == dnsName || n.tag == uriName })
		*value = wrap(value.tag, join(der.SEQUENCE, list...).whole)
		extensions[i] = join(der.SEQUENCE, parts...)
	}
	return join(e.tag, join(der.SEQUENCE, extensions...)), alternatives
}
