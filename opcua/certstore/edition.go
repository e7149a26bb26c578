package certstore

import (
	"crypto/x509"
	"time"

	"github.com/gopcua/opcua/ua"
)

// Edition is what a store goes by for a while. What has passed a verification stays good for as
// long as [Store.Edition] returns the same one.
type Edition struct {
	store *Store
	lists *lists
	// until is when the first of the lists' entries ends, or of the certificates that have passed.
	// It is zero if none does, and under store.mu.
	until time.Time
}

// Edition looks at the folders, and returns another edition than before if they or what is shared
// have changed, or if something has expired. Who keeps connections then verifies their certificates
// again, by which the new edition learns when they expire.
func (s *Store) Edition() *Edition {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, now := s.currentLocked(), s.o.Now()
	if e := s.edition; e != nil && e.lists == l && (e.until.IsZero() || !now.After(e.until)) {
		return e
	}
	e := &Edition{store: s, lists: l}
	for _, certificates := range l.issuers {
		for _, c := range certificates {
			e.endsBy(c.NotAfter, now)
		}
	}
	for _, revocations := range l.revoked {
		for _, r := range revocations {
			e.endsBy(r.NextUpdate, now)
		}
	}
	s.edition = e
	return e
}

// Verify is [Store.Verify] without a look at the folders.
func (e *Edition) Verify(chain []byte) ua.StatusCode {
	return e.store.verify(e.lists, chain, e.store.o.Use)
}

func (e *Edition) endsBy(end, now time.Time) {
	if !now.After(end) && (e.until.IsZero() || end.Before(e.until)) {
		e.until = end
	}
}

// passed notes certificates that were good at a time.
func (s *Store) passed(shown []*x509.Certificate, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.edition == nil {
		return
	}
	for _, c := range shown {
		s.edition.endsBy(c.NotAfter, at)
	}
}
