package certstore

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
)

// authorityFile is what is in use of a file of Options.Authorities.
type authorityFile struct {
	mark         fileMark // of the file when it was last read, well or badly
	certificates []*x509.Certificate
	revocations  []*x509.RevocationList
}

// authority returns what counts of a file of authorities. A change after which it has no
// certificate, or a PEM block that can't be read, is refused as a whole: it may be half written, and
// the half that is missing may be whom all clients depend on. s.mu is held.
func (s *Store) authority(m fileMark) authorityFile {
	held, known := s.authorities[m.path]
	if known && held.mark == m {
		return held
	}
	content, err := readFile(m.path)
	if s.exhausted(err) {
		return held
	}
	certificates, revocations := parse(content)
	switch blocks := bytes.Count(content, []byte("-----BEGIN")); {
	case err != nil:
	case len(certificates) == 0:
		err = fmt.Errorf("it holds no certificate: %w", whyUnreadable(content))
	case known && len(certificates)+len(revocations) < blocks:
		err = fmt.Errorf("only %d of its %d PEM blocks can be read", len(certificates)+len(revocations), blocks)
	}
	if held.mark = m; err != nil {
		s.o.Logger.Error("the changed file of authorities is refused, those before stay in use", "file", m.path, "error", err)
	} else {
		held.certificates, held.revocations = certificates, revocations
		if known {
			s.o.Logger.Info("the file of authorities was read again", "file", m.path, "authorities", len(certificates))
		}
	}
	s.authorities[m.path] = held
	return held
}

// Authorities returns the certificates of Options.Authorities that are in use now. They must not be
// modified.
func (s *Store) Authorities() []*x509.Certificate {
	var all []*x509.Certificate
	for _, file := range s.current().authorities {
		all = append(all, file.certificates...)
	}
	return all
}

func (s *Store) isAuthority(m fileMark) bool { return slices.Contains(s.o.Authorities, m.path) }
