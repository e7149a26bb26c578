package admin

import (
	"fmt"
	"time"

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
			switch days := c.GetEndsWithinDays(); {
			case c.GetExpired():
				v.Warning, v.Tone = "has expired", toneBad
			case days == 1:
				v.Warning, v.Tone = "ends within a day", toneBad
			case days > 1:
				v.Warning, v.Tone = fmt.Sprintf("ends within %d days", days), toneWarn
			}
			all = append(all, v)
		}
	}
	return all
}

// certificateAlerts tells of the members that are refused, and of the certificate that ends first.
func certificateAlerts(o *quoratev1.GetOverviewResponse) (alerts []alert) {
	for _, m := range o.GetMembers() {
		if m.GetRefused() != "" {
			alerts = append(alerts, alert{Tone: toneBad, Title: m.GetId() + " is refused", Path: root + memberPath, Text: m.GetRefused() + "."})
		}
	}
	var first certificateView
	ending := 0
	for _, c := range certificatesOf(o) {
		if c.Warning == "" {
			continue
		}
		if ending++; ending == 1 || c.Ends < first.Ends {
			first = c
		}
	}
	if ending == 0 {
		return alerts
	}
	text := fmt.Sprintf("The %s certificate of %s %s, at %s.", first.GetUse(), first.Member, first.Warning, first.Ends)
	if ending > 1 {
		text += fmt.Sprintf(" %d more %s due.", ending-1, plural(ending-1, "is", "are"))
	}
	return append(alerts, alert{Tone: first.Tone, Title: "Renew certificates", Path: root + memberPath, Text: text})
}
