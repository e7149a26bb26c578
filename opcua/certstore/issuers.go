package certstore

import "crypto/x509"

// IssuersOf returns the authorities of the lists that stand above a certificate, its own issuer
// first. They must not be modified.
func (s *Store) IssuersOf(c *x509.Certificate) (above []*x509.Certificate) {
	issuers := s.current().issuers
	for range MaxChain {
		var next *x509.Certificate
		// Of an authority that was renewed with its key, the one that lasts longest counts.
		for _, issuer := range issuers[string(c.RawIssuer)] {
			if (next == nil || issuer.NotAfter.After(next.NotAfter)) && c.CheckSignatureFrom(issuer) == nil {
				next = issuer
			}
		}
		if next == nil || next.Equal(c) {
			break
		}
		above, c = append(above, next), next
	}
	return above
}
