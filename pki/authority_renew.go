package pki

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"time"
)

// issuer is an authority of a directory that can sign.
type issuer struct {
	certificate *x509.Certificate
	key         crypto.Signer
	// all are the authorities of its file: itself, and one that it replaces.
	all []*x509.Certificate
}

// issuerIn finds the authority of a key in a file.
func issuerIn(file string, key crypto.Signer) (*issuer, error) {
	all, err := readCertificates(file)
	if err != nil {
		return nil, err
	}
	for _, c := range all {
		if public, ok := c.PublicKey.(interface{ Equal(crypto.PublicKey) bool }); ok && c.IsCA && public.Equal(key.Public()) {
			return &issuer{certificate: c, key: key, all: all}, nil
		}
	}
	return nil, fmt.Errorf("pki: the key beside %s is not the authority's", file)
}

func openIssuer(dir string, application bool) (*issuer, error) {
	file, keyFile := authorityFiles(dir, application)
	key, err := readKey(keyFile)
	if err != nil {
		return nil, err
	}
	return issuerIn(file, key)
}

func authorityFiles(dir string, application bool) (file, keyFile string) {
	if application {
		return filepath.Join(dir, ApplicationAuthorityFile), filepath.Join(dir, applicationAuthorityKey)
	}
	return filepath.Join(dir, AuthorityFile), filepath.Join(dir, authorityKeyFile)
}

// AuthorityKeyFiles returns where the keys of a directory's authorities are.
func AuthorityKeyFiles(dir string) []string {
	return []string{filepath.Join(dir, authorityKeyFile), filepath.Join(dir, applicationAuthorityKey)}
}

// spreadGap is how far apart the ends of a directory's certificates are, if they last a day or more.
const spreadGap = time.Hour

// spreadEnd returns the latest end, within the validity and the authority's, that is spreadGap away
// from all that are taken; for less than a day, a 24th of the time away. It gives up at half of the
// time, which holds 4,380 ends in a year.
func spreadEnd(now time.Time, validity time.Duration, authority *x509.Certificate, taken []time.Time) (time.Time, error) {
	if !now.Before(authority.NotAfter) {
		return time.Time{}, fmt.Errorf("pki: the authority expired on %s: make the next one with `quorate pki authority add`",
			authority.NotAfter.Format(time.DateOnly))
	}
	if validity == 0 {
		validity = DefaultValidity
	}
	validity = min(validity, authority.NotAfter.Sub(now))
	latest := now.Add(validity).Truncate(time.Second)
	end, gap := latest, min(spreadGap, validity/24).Truncate(time.Second)
	for _, other := range slices.Backward(slices.SortedFunc(slices.Values(taken), time.Time.Compare)) {
		if end.Sub(other).Abs() < gap {
			end = other.Add(-gap)
		}
	}
	if latest.Sub(end) > validity/2 {
		return latest, nil
	}
	return end, nil
}

// takenEnds returns when the certificates of a directory end. One that can't be read has no end, and
// is no reason not to issue another.
func takenEnds(dir string) (ends []time.Time) {
	files, _ := issuedFiles(dir)
	for _, file := range files {
		if certificates, err := readCertificates(file); err == nil && !certificates[0].IsCA {
			ends = append(ends, certificates[0].NotAfter)
		}
	}
	return ends
}

func checkValidity(validity time.Duration) error {
	if validity != 0 && validity < MinValidity {
		return fmt.Errorf("pki: validity: %s is below %s", validity, MinValidity)
	}
	return nil
}

// Renewal renews certificates of an authority's directory in place.
//
// A renewed certificate is for the key of the former one. So one file changes, by a rename, and at
// no moment is there a certificate beside a key that is not its own. No holder's key is read.
type Renewal struct {
	validity time.Duration
	now      func() time.Time
	issuers  map[bool]*issuer // by whether it is that of applications
	taken    []time.Time
}

// NewRenewal prepares to renew some of what List returned, for validity (0 means DefaultValidity).
// It fails if any of them can't be renewed, so that this is known before the first one is.
func NewRenewal(dir string, chosen []Listed, validity time.Duration, now func() time.Time) (*Renewal, error) {
	if err := checkValidity(validity); err != nil {
		return nil, err
	}
	r := &Renewal{validity: validity, now: now, issuers: map[bool]*issuer{}, taken: takenEnds(dir)}
	for _, l := range chosen {
		if r.issuers[l.Application] == nil {
			var err error
			if r.issuers[l.Application], err = openIssuer(dir, l.Application); err != nil {
				return nil, err
			}
		}
		if _, _, err := r.template(l); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// template returns the certificate that is to follow l, and the one that is there.
func (r *Renewal) template(l Listed) (next, former *x509.Certificate, err error) {
	certificates, err := readCertificates(l.File)
	if err != nil {
		return nil, nil, err
	}
	former, by, now := certificates[0], r.issuers[l.Application], r.now()
	if by == nil || former.IsCA || !slices.ContainsFunc(by.all, func(a *x509.Certificate) bool { return former.CheckSignatureFrom(a) == nil }) {
		return nil, nil, fmt.Errorf("pki: %s was not issued by this authority: move it and its key away, and run `quorate pki issue`", l.File)
	}
	next = &x509.Certificate{
		RawSubject: former.RawSubject, URIs: former.URIs, DNSNames: former.DNSNames, IPAddresses: former.IPAddresses,
		KeyUsage: former.KeyUsage, ExtKeyUsage: former.ExtKeyUsage, SubjectKeyId: former.SubjectKeyId, BasicConstraintsValid: true,
		NotBefore: now.Add(-Backdating),
	}
	next.NotAfter, err = spreadEnd(now, r.validity, by.certificate, r.taken)
	return next, former, err
}

// Renew replaces one of the chosen certificates, and returns the new one. The file keeps its owner
// and mode.
func (r *Renewal) Renew(l Listed) (Listed, error) {
	next, former, err := r.template(l)
	if err != nil {
		return Listed{}, err
	}
	by := r.issuers[l.Application]
	der, err := x509.CreateCertificate(rand.Reader, next, by.certificate, former.PublicKey, by.key)
	if err != nil {
		return Listed{}, fmt.Errorf("pki: sign: %w", err)
	}
	if err := replaceFile(l.File, encodeCertificate(der)); err != nil {
		return Listed{}, err
	}
	if i := slices.IndexFunc(r.taken, former.NotAfter.Equal); i >= 0 {
		r.taken = slices.Delete(r.taken, i, i+1)
	}
	r.taken = append(r.taken, next.NotAfter)
	renewed, err := x509.ParseCertificate(der)
	if err != nil {
		return Listed{}, fmt.Errorf("pki: %w", err)
	}
	return describe(l.File, l.Identity.Site, renewed)
}
