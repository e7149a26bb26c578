package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"
)

// MaxCRLBytes bounds a file of revocation lists: some 400,000 entries.
const MaxCRLBytes = 16 << 20

// removeFromCRL is the reason code by which a delta list takes an entry back (RFC 5280 §5.3.1).
const removeFromCRL = 8

// crlFiles are the revocation lists of a site. One goroutine at a time reloads them.
type crlFiles struct {
	files  []*crlFile
	report func(file string, err error)
}

type crlFile struct {
	name  string
	lists atomic.Pointer[[]*crl]
	// seen is what was on disk when it was last read, nil for nothing, and by had the authorities.
	seen     os.FileInfo
	by       *material
	outdated bool
}

// crl is one list whose signature was checked.
type crl struct {
	issuer                 *x509.Certificate
	thisUpdate, nextUpdate time.Time
	serials                map[string]bool
}

// UseCRLs has certificates refused that the files list, in PEM or DER. It fails unless each list is
// signed by an authority. Watch reads them again. It must be called before the credentials are used.
func (c *Credentials) UseCRLs(files []string) error {
	c.crls = crlFiles{report: func(string, error) {}}
	for _, name := range files {
		file := &crlFile{name: name}
		if _, err := file.reload(c.get()); err != nil {
			return err
		}
		c.crls.files = append(c.crls.files, file)
	}
	return nil
}

// OnCRL sets, after UseCRLs, what Watch tells of each file that it has taken, with nil, or refused,
// or found outdated.
func (c *Credentials) OnCRL(report func(file string, err error)) { c.crls.report = report }

// check refuses a verified chain of which a certificate is listed.
func (f *crlFiles) check(chain []*x509.Certificate) error {
	for _, file := range f.files {
		for _, list := range *file.lists.Load() {
			for i, issuer := range chain[1:] {
				if serial := chain[i].SerialNumber.Text(16); list.serials[serial] && list.isOf(issuer) {
					return fmt.Errorf("the certificate with serial %s is revoked by its authority's CRL", serial)
				}
			}
		}
	}
	return nil
}

// isOf goes by the key too: an authority and the one that replaces it may have one name.
func (l *crl) isOf(issuer *x509.Certificate) bool {
	return bytes.Equal(l.issuer.RawSubject, issuer.RawSubject) && bytes.Equal(l.issuer.RawSubjectPublicKeyInfo, issuer.RawSubjectPublicKeyInfo)
}

// reload reads the files that have changed, and says whether it has taken any.
func (f *crlFiles) reload(m *material, now time.Time) (changed bool) {
	for _, file := range f.files {
		taken, err := file.reload(m)
		if changed = changed || taken; taken || err != nil {
			f.report(file.name, err)
		}
		for _, list := range *file.lists.Load() {
			if !file.outdated && !list.nextUpdate.IsZero() && now.After(list.nextUpdate) {
				file.outdated = true
				f.report(file.name, fmt.Errorf("pki: %s is outdated: the next list was due at %s", file.name, list.nextUpdate.UTC().Format(time.RFC3339)))
			}
		}
	}
	return changed
}

// reload returns each error once, and then waits for the file or the authorities to change.
func (f *crlFile) reload(m *material) (taken bool, err error) {
	seen, err := os.Stat(f.name)
	if m == f.by && (seen == nil && f.seen == nil || seen != nil && f.seen != nil && same([]os.FileInfo{seen}, []os.FileInfo{f.seen})) {
		return false, nil
	}
	if f.seen, f.by = seen, m; err != nil {
		return false, fmt.Errorf("pki: %w", err)
	}
	content, err := readFileUpTo(f.name, MaxCRLBytes)
	if err != nil {
		return false, err
	}
	lists, err := parseCRLs(content, m.authorities)
	if err != nil {
		return false, fmt.Errorf("pki: %s: %w", f.name, err)
	}
	if before := f.lists.Load(); before != nil {
		for _, old := range *before {
			sameIssuer := func(l *crl) bool { return l.isOf(old.issuer) }
			asNew := func(l *crl) bool { return sameIssuer(l) && !l.thisUpdate.Before(old.thisUpdate) }
			if slices.ContainsFunc(lists, sameIssuer) && !slices.ContainsFunc(lists, asNew) {
				return false, fmt.Errorf("pki: %s is older than the list in use, of %s", f.name, old.thisUpdate.UTC().Format(time.RFC3339))
			}
		}
	}
	f.lists.Store(&lists)
	f.outdated = false
	return true, nil
}

// parseCRLs returns the lists of a file, at least one.
func parseCRLs(content []byte, authorities []*x509.Certificate) (lists []*crl, err error) {
	ders := [][]byte{content}
	if begun := bytes.Count(content, []byte("-----BEGIN ")); begun > 0 {
		ders = nil
		for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
			ders = append(ders, block.Bytes)
		}
		if len(ders) != begun {
			return nil, errors.New("a PEM block is cut short or damaged")
		}
	}
	for _, der := range ders {
		parsed, err := x509.ParseRevocationList(der)
		if err != nil {
			return nil, fmt.Errorf("it is no revocation list of version 2, in PEM or DER: %w", err)
		}
		signer := slices.IndexFunc(authorities, func(a *x509.Certificate) bool {
			return bytes.Equal(a.RawSubject, parsed.RawIssuer) && parsed.CheckSignatureFrom(a) == nil
		})
		if signer < 0 {
			return nil, fmt.Errorf("the list of %q is signed by no known authority that may sign lists: add its certificate to the authorities' file", parsed.Issuer)
		}
		list := &crl{issuer: authorities[signer], thisUpdate: parsed.ThisUpdate, nextUpdate: parsed.NextUpdate, serials: map[string]bool{}}
		for _, entry := range parsed.RevokedCertificateEntries {
			list.serials[entry.SerialNumber.Text(16)] = entry.ReasonCode != removeFromCRL
		}
		lists = append(lists, list)
	}
	return lists, nil
}
