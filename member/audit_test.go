package member

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gopcua/opcua/ua"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestOPCUACallersAreInTheTrailWithTheirAddresses(t *testing.T) {
	g := newPushGroup(t, 1)
	stranger := testkit.NewCertificate(t, "urn:demo:stranger", nil, g.key)
	if _, err := g.dial(0, stranger.Raw, "ada", ua.MessageSecurityModeSignAndEncrypt); err == nil {
		t.Fatal("a stranger was let in")
	}
	if _, err := g.dial(0, g.client.Raw, "nobody", ua.MessageSecurityModeSignAndEncrypt); err == nil {
		t.Fatal("nobody was let in")
	}
	bob, err := g.dial(0, g.client.Raw, "bob", ua.MessageSecurityModeSignAndEncrypt)
	must(t, err)
	bob.call(ua.StatusBadUserAccessDenied, "ApplyChanges")
	g.ada(0).call(ua.StatusOK, "AddCertificate", stranger.Raw, true)

	want := []string{
		"strangers " + stranger.Subject.CommonName + " Connect refused BadCertificateUntrusted ",
		"strangers nobody Login refused BadUserAccessDenied ",
		"refusals bob Call refused BadUserAccessDenied ApplyChanges",
		"changes ada ChangeTrust accepted  trusted for applications",
		"changes ada Call accepted  AddCertificate",
	}
	var got []string
	if !testkit.Within(testkit.Patience, func() bool {
		got = nil
		records, _ := g.members[0].node.Local().State.AuditRecords(&quoratev1.ListAuditRecordsRequest{}, 100)
		for _, r := range records {
			if strings.HasPrefix(r.GetActor().GetAddress(), "127.0.0.1:") && r.GetMember() == "m1" {
				got = append(got, fmt.Sprintf("%s %s %s %s %s %s", r.GetClass(), r.GetActor().GetName(), r.GetMethod(), r.GetResult(), r.GetReason(), r.GetDetail()))
			}
		}
		return !slices.ContainsFunc(want, func(line string) bool { return !slices.Contains(got, line) })
	}) {
		t.Errorf("the trail has %q, want %q", got, want)
	}
}
