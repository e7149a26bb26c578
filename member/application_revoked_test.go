package member

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/gateway/testbed"
	"quorate/opcua/certstore"
	"quorate/opcua/session"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// revokeAt revokes at the first member, and waits until all have applied it.
func revokeAt(t *testing.T, members []*Member, kind, value string) {
	t.Helper()
	service := quoratev1.NewAccessServiceClient(connectAs(t, members[0], pki.RoleAdministrator))
	request := &quoratev1.RevokeAccessRequest{RequestId: rand.Text(), Subject: &quoratev1.AccessSubject{Kind: kind, Value: value}}
	var err error
	testkit.Eventually(t, "the revocation is answered", func() bool {
		_, err = service.RevokeAccess(t.Context(), request)
		return status.Code(err) != codes.Unavailable
	})
	must(t, err)
	want := members[0].revocations.current
	for _, m := range members {
		testkit.Eventually(t, "the revocation is applied", func() bool {
			return want().Revision() != 0 && m.revocations.current().Revision() == want().Revision()
		})
	}
}

func TestRevocationsHoldForOPCUAClients(t *testing.T) {
	t.Parallel()
	for _, trustAll := range []bool{false, true} {
		t.Run(fmt.Sprint("trustAll=", trustAll), func(t *testing.T) {
			g := &pushGroup{t: t, key: testkit.RSAKey(t, 2048), all: devSettings(t, 1, fmt.Sprint("opcua.trustAll=", trustAll))}
			g.members = openAll(t, g.all...)
			ca := g.authority("urn:demo:ca")
			issue := func(uri string) testkit.Certificate { return testkit.NewCertificate(t, uri, ca, g.key) }
			changeTrust(t, g.members, &quoratev1.ChangeTrustRequest{PutLogins: loginsOf(t, "ada")})
			g.put(fsm.StoreApplications, fsm.TrustKindTrusted, ca.Raw)
			g.put(fsm.StoreUsers, fsm.TrustKindTrusted, ca.Raw)
			good := issue("urn:demo:good")
			bystander := g.stay(good, session.Options{})

			bySerial, byFingerprint := issue("urn:demo:good"), issue("urn:demo:good")
			for _, c := range []struct {
				kind, value string
				shown       testkit.Certificate
			}{
				{fsm.SubjectApplication, "urn:demo:panel", issue("urn:demo:panel")},
				{fsm.SubjectMember, "m9", issue(pki.ApplicationURI("test", "m9"))},
				{fsm.SubjectSerial, bySerial.SerialNumber.Text(16), bySerial},
				{fsm.SubjectFingerprint, certstore.Fingerprint(byFingerprint.Raw), byFingerprint},
			} {
				s := g.stay(c.shown, session.Options{})
				revokeAt(t, g.members, c.kind, c.value)
				awaitChannelEnd(t, c.kind, s, ua.StatusBadSecurityChecksFailed)
				if _, err := g.visit(c.shown, session.Options{}); !errors.Is(err, ua.StatusBadSecurityChecksFailed) {
					t.Errorf("%s: a new channel: %v", c.kind, err)
				}
			}

			eve := issue("urn:eve")
			for _, c := range []struct {
				kind, value string
				user        session.Options
				refusal     ua.StatusCode
			}{
				{fsm.SubjectPerson, "ada", asUser("ada"), ua.StatusBadUserAccessDenied},
				{fsm.SubjectPerson, "urn:bob", session.Options{UserCertificate: issue("urn:bob").Raw, UserKey: g.key}, ua.StatusBadIdentityTokenRejected},
				{fsm.SubjectSerial, eve.SerialNumber.Text(16), session.Options{UserCertificate: eve.Raw, UserKey: g.key}, ua.StatusBadIdentityTokenRejected},
			} {
				s := g.stay(good, c.user)
				revokeAt(t, g.members, c.kind, c.value)
				awaitSessionEnd(t, c.value, s)
				if _, err := g.visit(good, c.user); !errors.Is(err, c.refusal) {
					t.Errorf("%s: a new login: %v", c.value, err)
				}
			}
			must(t, readStatus(t, bystander, id.Server_ServiceLevel))
			if !trustAll { // Else nobody looks for an authority that the client does not show.
				revokeAt(t, g.members, fsm.SubjectFingerprint, certstore.Fingerprint(ca.Raw))
				awaitChannelEnd(t, "its authority", bystander, ua.StatusBadSecurityChecksFailed)
			}
		})
	}
}

func TestARevokedSourceIsLeft(t *testing.T) {
	t.Parallel()
	testbed.Need(t)
	url := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1}).URL
	all := devSettings(t, 1)
	members := openAll(t, all...)
	publishAsAdministrator(t, members[0], withSources(all, &quoratev1.Source{Id: "plc", Urls: []string{url}, Policy: session.Basic256Sha256}))
	testkit.Eventually(t, "the source is connected", members[0].gateway.Connected)
	_, endpoints, err := session.Discover(t.Context(), url)
	must(t, err)
	revokeAt(t, members, fsm.SubjectApplication, endpoints[0].Server.ApplicationURI)
	testkit.Eventually(t, "the source is left", func() bool { return !members[0].gateway.Connected() })
	err = members[0].login.verify(endpoints[len(endpoints)-1].ServerCertificate)
	if err == nil || !strings.Contains(err.Error(), "revoked") {
		t.Errorf("another connection: %v", err)
	}
}
