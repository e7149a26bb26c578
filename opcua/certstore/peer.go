package certstore

import (
	"crypto/x509"
	"time"

	"github.com/gopcua/opcua/ua"
)

// VerifyAsPeer judges a chain, leaf first, as another server of the group would if that were shared:
// by it and by the Authorities, and not by this store's folders. Nothing is kept or logged as rejected.
func (s *Store) VerifyAsPeer(chain []*x509.Certificate, shared *Shared) ua.StatusCode {
	l := newLists()
	for _, file := range s.current().authorities {
		l.add(file.certificates, file.revocations, true)
	}
	l.addShared(shared)
	return l.judge(chain, s.o.Now(), s.o.Use, &s.o)
}

// VerifyWithoutTrust judges an application's chain, leaf first, in all but whether it is trusted.
func VerifyWithoutTrust(chain []*x509.Certificate, shared *Shared, now time.Time) ua.StatusCode {
	l := newLists()
	l.addShared(shared)
	l.add(chain[:1], nil, true)
	return l.judge(chain, now, ClientApplication, &Options{})
}
