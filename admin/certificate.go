package admin

import (
	"time"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

// certificateView is a certificate that a member goes by.
type certificateView struct {
	*quoratev1.MemberCertificate
	Member string
	// Ends is the date, and Warning how near that is; empty while it is far.
	Ends, Warning string
	Tone          tone
}

func certificatesOf(o *quoratev1.GetOverviewResponse) (all []certificateView) {
	for _, m := range o.GetMembers() {
		for _, c := range m.GetCertificates() {
			v := certificateView{MemberCertificate: c, Member: m.GetId(), Ends: c.GetNotAfter().AsTime().Format(time.DateTime) + " UTC"}
			if ends, severity := advice.Ending(c); ends != "" {
				v.Warning, v.Tone = ends, severityTones[severity]
			}
			all = append(all, v)
		}
	}
	return all
}
