package certstore

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
)

// Shared are certificates and revocation lists, each DER, that count as if they were in the
// folders: those that all servers of a group have. They are never modified.
type Shared struct {
	Trusted, Issuers, RevocationLists [][]byte
}

// shared returns those of now, which may be nil.
func (s *Store) shared() *Shared {
	if s.o.Shared == nil {
		return nil
	}
	return s.o.Shared()
}

// with returns other lists, which have what is shared too.
func (l *lists) with(shared *Shared) *lists {
	both := newLists()
	both.authorities = l.authorities
	maps.Copy(both.trusted, l.trusted)
	for subject, certificates := range l.issuers {
		both.issuers[subject] = slices.Clone(certificates)
	}
	for issuer, revocations := range l.revoked {
		both.revoked[issuer] = slices.Clone(revocations)
	}
	both.addShared(shared)
	return both
}

// addShared adds them to lists that are being made.
func (l *lists) addShared(shared *Shared) {
	if shared == nil {
		return
	}
	for i, list := range [][][]byte{shared.Trusted, shared.Issuers, shared.RevocationLists} {
		for _, der := range list {
			certificates, revocations := parse(der)
			l.add(certificates, revocations, i == 0)
		}
	}
}

// CheckCertificate says why bytes are not exactly one DER certificate that a store can use.
func CheckCertificate(der []byte) error {
	if certificates, _ := parse(der); len(certificates) != 1 || len(certificates[0].Raw) != len(der) {
		return errors.New("is not one certificate in DER")
	}
	return nil
}

// CheckRevocationList says why bytes are not exactly one DER revocation list.
func CheckRevocationList(der []byte) error {
	if _, revocations := parse(der); len(revocations) != 1 || len(revocations[0].Raw) != len(der) {
		return errors.New("is not one revocation list in DER")
	}
	return nil
}

// Describe returns a DER certificate as an entry without state and file. Of a revocation list it
// returns the name of the issuer in its place.
func Describe(der []byte) (e Entry, issuer string) {
	e.Fingerprint = Fingerprint(der)
	certificates, revocations := parse(der)
	if len(certificates) > 0 {
		e.Certificate = certificates[0]
	} else if len(revocations) > 0 {
		issuer = revocations[0].Issuer.CommonName
	}
	return e, issuer
}

// AddFile adds what a file holds, DER or PEM, and reports whether that is anything.
func (s *Shared) AddFile(name string, trusted bool) (bool, error) {
	content, err := readFile(name)
	if err != nil {
		return false, fmt.Errorf("certstore: %w", err)
	}
	certificates, revocations := parse(content)
	for _, c := range certificates {
		if trusted {
			s.Trusted = append(s.Trusted, c.Raw)
		} else {
			s.Issuers = append(s.Issuers, c.Raw)
		}
	}
	for _, r := range revocations {
		s.RevocationLists = append(s.RevocationLists, r.Raw)
	}
	return len(certificates)+len(revocations) > 0, nil
}

// Export returns all that the store's files make it go by, and the files that hold it.
func (s *Store) Export() (all *Shared, files []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all = &Shared{}
	for _, m := range s.look() {
		holds, err := all.AddFile(m.path, m.trusted)
		if err != nil {
			return nil, nil, err
		}
		if holds {
			files = append(files, filepath.Clean(m.path))
		}
	}
	return all, files, nil
}
