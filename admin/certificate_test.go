package admin

import (
	"net/http"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestPageTellsOfEndingCertificatesAndRefusedMembers(t *testing.T) {
	s := serve(t, operator, Limits{})
	s.get(t, "/ui/members").lacks(t, "Renew certificates", "refused")
	day := func(d int) *timestamppb.Timestamp {
		return timestamppb.New(time.Date(2030, 1, d, 0, 0, 0, 0, time.UTC))
	}
	s.set(func(o *quoratev1.GetOverviewResponse) {
		o.Members[0].Certificates = []*quoratev1.MemberCertificate{{Use: "tls", NotAfter: day(20), EndsWithinDays: 30}}
		o.Members[1].Certificates = []*quoratev1.MemberCertificate{{Use: "opcua", NotAfter: day(5), EndsWithinDays: 7}}
		o.Members[2].Refused = "m1 does not accept it"
	})
	s.get(t, "/ui/members").wants(t, http.StatusOK, "The opcua certificate of m2 ends within 7 days, at 2030-01-05 00:00:00 UTC. 1 more is due.",
		"ends within 30 days", "m3 is refused", `refused</span></span> <span class="muted note">m1 does not accept it`, "2 of 3 reachable")
}
