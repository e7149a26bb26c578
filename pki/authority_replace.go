package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

const (
	// nextKey ends the name of the key of an authority that is being added.
	nextKey = ".next"
	// formerRevocationFile is the revocation list of the authority for applications that is being
	// replaced.
	formerRevocationFile = "opcua-ca.former.crl"
)

// authorityKinds returns which authorities a directory has: the site's (false), and that of
// applications.
func authorityKinds(dir string) []bool {
	if exists(filepath.Join(dir, ApplicationAuthorityFile)) {
		return []bool{false, true}
	}
	return []bool{false}
}

// AddAuthority puts a new authority beside each one of dir, in the same file, and returns these
// files. From then on the new ones sign, and the keys of the former ones are gone. If it is
// interrupted the directory can be used, and the next call finishes.
func AddAuthority(dir string, now time.Time) (files []string, err error) {
	site, _, err := openAuthority(dir)
	if err != nil {
		return nil, err
	}
	added := false
	for _, application := range authorityKinds(dir) {
		file, keyFile := authorityFiles(dir, application)
		files = append(files, file)
		current, err := openIssuer(dir, application)
		if err != nil {
			return nil, err
		}
		if len(current.all) == 1 {
			if err := stageAuthority(dir, application, site.URIs[0].Host, current.certificate, now); err != nil {
				return nil, err
			}
		} else if !exists(keyFile + nextKey) {
			continue
		}
		if err := switchAuthority(dir, application); err != nil {
			return nil, err
		}
		added = true
	}
	if len(files) > 1 { // The new authority's revocation list.
		if _, _, err := ensureApplicationAuthority(dir, site.URIs[0].Host, now); err != nil {
			return nil, err
		}
	}
	if !added {
		return nil, fmt.Errorf("pki: %s holds two authorities already: run `quorate pki renew --all`, then `quorate pki authority drop`", files[0])
	}
	return files, nil
}

// stageAuthority writes the key of a new authority aside, and then its certificate before the
// current one.
func stageAuthority(dir string, application bool, site string, current *x509.Certificate, now time.Time) error {
	key, der, err := newAuthorityOf(site, application, now)
	if err != nil {
		return err
	}
	file, keyFile := authorityFiles(dir, application)
	content, err := encodeKey(key)
	if err != nil {
		return err
	}
	if err := writeLike(keyFile+nextKey, keyFile, content); err != nil {
		return err
	}
	return replaceFile(file, append(encodeCertificate(der), encodeCertificate(current.Raw)...))
}

func newAuthorityOf(site string, application bool, now time.Time) (crypto.Signer, []byte, error) {
	if application {
		key, err := rsa.GenerateKey(rand.Reader, applicationAuthorityBits)
		if err != nil {
			return nil, nil, fmt.Errorf("pki: make the authority's key: %w", err)
		}
		der, err := signApplicationAuthority(site, now, key)
		return key, der, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("pki: make the authority's key: %w", err)
	}
	der, err := signAuthority(site, now, key)
	return key, der, err
}

// switchAuthority has the staged authority sign.
func switchAuthority(dir string, application bool) error {
	if application {
		err := os.Rename(filepath.Join(dir, ApplicationRevocationFile), filepath.Join(dir, formerRevocationFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("pki: %w", err)
		}
	}
	_, keyFile := authorityFiles(dir, application)
	if err := os.Rename(keyFile+nextKey, keyFile); err != nil {
		return fmt.Errorf("pki: %w", err)
	}
	return syncDir(dir)
}

// DropAuthority takes the former authorities out of the files of dir, and returns these. It refuses
// while a certificate there depends on one, also an expired one: it could not be renewed afterwards.
func DropAuthority(dir string) (files []string, err error) {
	listed, err := List(dir)
	if err != nil {
		return nil, err
	}
	var stay []*x509.Certificate
	for _, application := range authorityKinds(dir) {
		current, err := openIssuer(dir, application)
		if err != nil {
			return nil, err
		}
		if len(current.all) == 1 {
			continue
		}
		file, keyFile := authorityFiles(dir, application)
		if exists(keyFile + nextKey) {
			return nil, errors.New("pki: `quorate pki authority add` was interrupted: run it again")
		}
		for _, l := range listed {
			if !l.Authority && l.Application == application && l.certificate.CheckSignatureFrom(current.certificate) != nil {
				return nil, fmt.Errorf("pki: %s is not of the new authority: run `quorate pki renew --all`, or move away what is no longer used", l.File)
			}
		}
		files, stay = append(files, file), append(stay, current.certificate)
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("pki: %s holds one authority: `quorate pki authority add` makes the next", filepath.Join(dir, AuthorityFile))
	}
	for i, file := range files {
		if err := replaceFile(file, encodeCertificate(stay[i].Raw)); err != nil {
			return nil, err
		}
	}
	if err := os.Remove(filepath.Join(dir, formerRevocationFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("pki: %w", err)
	}
	return files, nil
}
