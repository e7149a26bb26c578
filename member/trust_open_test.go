package member

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/fsm"
	"quorate/opcua/certstore"
	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/session"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// visit opens a session at the last member, which is not the one that takes the changes.
func (g *pushGroup) visit(application testkit.Certificate, o session.Options) (*session.Session, error) {
	ctx, cancel := context.WithTimeout(g.t.Context(), testkit.Patience)
	defer cancel()
	o.Policy, o.Certificate, o.Key = session.Basic256Sha256, application.Raw, g.key
	s, err := session.Open(ctx, g.all[len(g.all)-1].OPCUA.EndpointURL, o)
	if err == nil {
		g.t.Cleanup(s.Close)
	}
	return s, err
}

func (g *pushGroup) stay(application testkit.Certificate, o session.Options) *session.Session {
	g.t.Helper()
	s, err := g.visit(application, o)
	must(g.t, err)
	return s
}

func asUser(name string) session.Options { return session.Options{User: name, Password: somePassword} }

// readStatus reads a node of the standard, and returns what is wrong with the request or the value.
func readStatus(t *testing.T, s *session.Session, node uint32) error {
	values, err := s.Read(t.Context(), ua.NewNumericNodeID(0, node))
	if err == nil && values[0].Status != ua.StatusOK {
		return values[0].Status
	}
	return err
}

// awaitChannelEnd waits until the server has ended the channel of a client that sends nothing.
func awaitChannelEnd(t *testing.T, what string, s *session.Session, want ua.StatusCode) {
	t.Helper()
	testkit.Eventually(t, what+": the channel ends", func() bool { return s.Err() != nil })
	if !errors.Is(s.Err(), want) {
		t.Errorf("%s: the channel ended with %v, want %v", what, s.Err(), want)
	}
}

func awaitSessionEnd(t *testing.T, what string, s *session.Session) {
	t.Helper()
	testkit.Eventually(t, what+": the session ends", func() bool {
		return errors.Is(readStatus(t, s, id.Server_ServiceLevel), ua.StatusBadSessionIDInvalid)
	})
}

func (g *pushGroup) put(store, kind string, der []byte) {
	g.t.Helper()
	changeTrust(g.t, g.members, &quoratev1.ChangeTrustRequest{PutItems: []*quoratev1.TrustItem{{Store: store, Kind: kind, Der: der}}})
}

func (g *pushGroup) remove(store string, der []byte) {
	g.t.Helper()
	changeTrust(g.t, g.members, &quoratev1.ChangeTrustRequest{RemoveItems: []*quoratev1.TrustItemName{{Store: store, Fingerprint: certstore.Fingerprint(der)}}})
}

func TestAnApplicationThatLosesItsTrustLosesItsChannel(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 2)
	applications, refused := fsm.StoreApplications, ua.StatusBadSecurityChecksFailed
	bystander, ca := g.stay(g.client, asUser("bob")), g.authority("urn:demo:ca")
	g.put(applications, fsm.TrustKindTrusted, ca.Raw)
	panel := func(by *testkit.Certificate, change ...func(*x509.Certificate)) testkit.Certificate {
		return testkit.NewCertificate(t, "urn:demo:panel", by, g.key, change...)
	}

	rejected := panel(nil)
	g.put(applications, fsm.TrustKindTrusted, rejected.Raw)
	s := g.stay(rejected, asUser("bob"))
	sub, err := session.Call[*ua.CreateSubscriptionResponse](t.Context(), s, &ua.CreateSubscriptionRequest{RequestedPublishingInterval: 1000, RequestedLifetimeCount: 1000})
	must(t, err)
	g.remove(applications, rejected.Raw)
	awaitChannelEnd(t, "rejected in the group", s, refused)

	local, file := panel(nil), filepath.Join(OPCUADir(g.all[1].DataDir), "trusted", "certs", "panel.der")
	must(t, os.WriteFile(file, local.Raw, 0o600))
	s = g.stay(local, asUser("bob"))
	must(t, os.Remove(file))
	awaitChannelEnd(t, "taken from the folder", s, refused)

	// That was a later review than the one which ended the subscription.
	moved, err := session.Call[*ua.TransferSubscriptionsResponse](t.Context(), bystander, &ua.TransferSubscriptionsRequest{SubscriptionIDs: []uint32{sub.SubscriptionID}})
	if must(t, err); moved.Results[0].StatusCode != ua.StatusBadSubscriptionIDInvalid {
		t.Errorf("the transfer of its subscription: %v", moved.Results[0].StatusCode)
	}

	// A machine may be too busy to connect before it ends: then it gets more time.
	s = nil
	for life := 2 * time.Second; s == nil; life *= 2 {
		s, err = g.visit(panel(ca, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(life) }), asUser("bob"))
		if err != nil && life > testkit.Patience {
			t.Fatal(err)
		}
	}
	awaitChannelEnd(t, "expired", s, ua.StatusBadCertificateTimeInvalid)

	listed := panel(ca)
	s, sibling := g.stay(listed, asUser("bob")), g.stay(panel(ca), asUser("bob"))
	crl, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: listed.SerialNumber, RevocationTime: time.Now()}},
	}, ca.Certificate, ca.Key)
	must(t, err)
	g.put(applications, fsm.TrustKindCRL, crl)
	awaitChannelEnd(t, "on a new revocation list", s, refused)
	must(t, readStatus(t, sibling, id.Server_ServiceLevel))

	g.remove(applications, ca.Raw)
	awaitChannelEnd(t, "its authority removed", sibling, refused)
	must(t, readStatus(t, bystander, id.Server_ServiceLevel))
}

func TestAUserWhoLosesHisLoginLosesHisSession(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 2)
	change := func(r *quoratev1.ChangeTrustRequest) { changeTrust(t, g.members, r) }
	listed, unlisted := testkit.NewCertificate(t, "listed", nil, g.key), testkit.NewCertificate(t, "urn:unlisted", nil, g.key)
	logins := loginsOf(t, "removed", "changed", "lowered")
	logins[2].Role = "administrator"
	change(&quoratev1.ChangeTrustRequest{PutLogins: append(logins, &quoratev1.Login{Name: "listed", Role: "viewer", Fingerprint: certstore.Fingerprint(listed.Raw)})})
	g.put(fsm.StoreUsers, fsm.TrustKindTrusted, listed.Raw)
	g.put(fsm.StoreUsers, fsm.TrustKindTrusted, unlisted.Raw)
	file := UserFile(g.all[1].DataDir)
	must(t, login.Add(file, server.RoleNames(), login.User{Name: "local", Role: "viewer"}, []byte(somePassword)))
	lowered := g.stay(g.client, asUser("lowered"))

	for _, c := range []struct {
		name string
		user session.Options
		end  func()
	}{
		{"removed", asUser("removed"), func() { change(&quoratev1.ChangeTrustRequest{RemoveUsers: []string{"removed"}}) }},
		{"another password", asUser("changed"), func() { change(&quoratev1.ChangeTrustRequest{PutLogins: loginsOf(t, "changed")}) }},
		{"removed from the file", asUser("local"), func() { must(t, login.Remove(file, server.RoleNames(), "local")) }},
		{"removed, with a trusted certificate", session.Options{UserCertificate: listed.Raw, UserKey: g.key}, func() {
			change(&quoratev1.ChangeTrustRequest{RemoveUsers: []string{"listed"}})
		}},
		{"his certificate rejected", session.Options{UserCertificate: unlisted.Raw, UserKey: g.key}, func() { g.remove(fsm.StoreUsers, unlisted.Raw) }},
	} {
		s := g.stay(g.client, c.user)
		c.end()
		awaitSessionEnd(t, c.name, s)
	}

	const forAdministrators = id.Server_ServerDiagnostics_SubscriptionDiagnosticsArray
	must(t, readStatus(t, lowered, forAdministrators))
	logins[2].Role = "viewer"
	change(&quoratev1.ChangeTrustRequest{PutLogins: logins[2:3]})
	testkit.Eventually(t, "the lowered role counts", func() bool {
		return errors.Is(readStatus(t, lowered, forAdministrators), ua.StatusBadUserAccessDenied)
	})
	must(t, readStatus(t, lowered, id.Server_ServiceLevel))
}

func TestAManagerThatRemovesItsOwnTrustGetsItsAnswer(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 1)
	other := g.stay(g.client, asUser("bob"))
	g.ada(0).call(ua.StatusOK, "RemoveCertificate", thumbprintOf(g.client.Raw), true)
	awaitChannelEnd(t, "its other channel", other, ua.StatusBadSecurityChecksFailed)
}
