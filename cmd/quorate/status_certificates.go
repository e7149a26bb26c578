package main

import (
	"fmt"
	"slices"
	"time"

	"quorate/member"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// callerCertificates describes the certificate of --cert and the authorities of --cacert.
func callerCertificates(own *pki.Credentials, now time.Time) []*quoratev1.MemberCertificate {
	if own == nil {
		return nil
	}
	leaf, authorities := own.InUse()
	return slices.Concat(member.DescribeCertificates(member.UseTLS, now, leaf), member.DescribeCertificates(member.UseTLSAuthority, now, authorities...))
}

// printEnding prints the certificates of a holder that end soon.
func printEnding(p *printer, holder string, certificates []*quoratev1.MemberCertificate) {
	for _, c := range certificates {
		ends := fmt.Sprintf("ends within %d days,", c.GetEndsWithinDays())
		switch {
		case c.GetExpired():
			ends = "has expired"
		case c.GetEndsWithinDays() == 1:
			ends = "ends within a day,"
		case c.GetEndsWithinDays() == 0:
			continue
		}
		p.line("%s: the %s certificate %q %s at %s", holder, singleLine(c.GetUse()), c.GetSubject(), ends, moment(c.GetNotAfter()))
	}
}
