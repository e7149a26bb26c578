package pki

import (
	"crypto/x509"
	"time"
)

// warningDays are how many days before its end a certificate is warned of, the last warning first.
var warningDays = [...]int{1, 7, 30}

// EndsWithinDays returns the last of the warnings that is due for a certificate which ends at end:
// 30, 7 or 1, and 0 before the first.
func EndsWithinDays(end, now time.Time) int {
	for _, days := range warningDays {
		if end.Sub(now) <= time.Duration(days)*24*time.Hour {
			return days
		}
	}
	return 0
}

// InUse returns the certificate in use, and the authorities that were read with it: those between,
// then those that are trusted.
func (c *Credentials) InUse() (leaf *x509.Certificate, authorities []*x509.Certificate) {
	m := c.get()
	return m.certificate.Leaf, m.authorities
}
