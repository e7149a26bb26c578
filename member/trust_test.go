package member

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const somePassword = "correct horse battery staple"

// changeTrust makes a change at the first member, and waits until all have applied it.
func changeTrust(t *testing.T, members []*Member, request *quoratev1.ChangeTrustRequest) {
	t.Helper()
	for _, m := range members {
		testkit.Eventually(t, "the group takes changes of trust", func() bool {
			state := m.node.Local().State
			return m.node.Ready() == nil && !state.Unannounced() && state.CommandVersion() >= fsm.TrustVersion
		})
	}
	request.RequestId = rand.Text()
	service := quoratev1.NewTrustServiceClient(connectAs(t, members[0], pki.RoleAdministrator))
	var answer *quoratev1.ChangeTrustResponse
	var err error
	testkit.Eventually(t, "the change is answered", func() bool {
		answer, err = service.ChangeTrust(t.Context(), request)
		return status.Code(err) != codes.Unavailable
	})
	must(t, err)
	for _, m := range members {
		testkit.Eventually(t, "the change is applied", func() bool { return m.node.Local().State.Revision() >= answer.GetHeader().GetRevision() })
	}
}

func loginsOf(t *testing.T, names ...string) (logins []*quoratev1.Login) {
	t.Helper()
	hash, err := login.Hash([]byte(somePassword))
	must(t, err)
	for _, name := range names {
		logins = append(logins, &quoratev1.Login{Name: name, Role: "viewer", PasswordHash: hash})
	}
	return logins
}

func TestUsersOfTheGroupHoldAfterARestartWithoutQuorum(t *testing.T) {
	t.Parallel()
	all := devSettings(t, 2)
	for _, name := range []string{"ada", "local"} {
		must(t, login.Add(UserFile(all[1].DataDir), server.RoleNames(), login.User{Name: name, Role: "viewer"}, []byte("of the folders")))
	}
	members := openAll(t, all...)
	changeTrust(t, members, &quoratev1.ChangeTrustRequest{PutLogins: loginsOf(t, "ada", "bob")})
	changeTrust(t, members, &quoratev1.ChangeTrustRequest{RemoveUsers: []string{"bob"}})
	stopMember(t, members[0])
	stopMember(t, members[1])

	if m2 := openAll(t, all[1])[0]; m2.node.Local().State.TrustRevision() != 0 {
		t.Fatal("the state has the users, so that the test shows nothing")
	}
	certificate, key, err := pki.EnsureApplicationCertificate(t.TempDir(), "urn:quorate:test", []string{"localhost"}, time.Now())
	must(t, err)
	for _, c := range []struct {
		user, password string
		want           error
	}{
		{"ada", somePassword, nil},
		{"local", "of the folders", nil},
		{"bob", somePassword, ua.StatusBadUserAccessDenied},
		{"ada", "of the folders", ua.StatusBadUserAccessDenied},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
		opened, err := session.Open(ctx, all[1].OPCUA.EndpointURL, session.Options{
			Policy: session.Basic256Sha256, Certificate: certificate, Key: key, User: c.user, Password: c.password,
		})
		if err == nil {
			opened.Close()
		}
		cancel()
		if !errors.Is(err, c.want) {
			t.Errorf("%s with %q: %v, want %v", c.user, c.password, err, c.want)
		}
	}
}

func TestTrustIsCheckedAndHashesAreShownNowhere(t *testing.T) {
	t.Parallel()
	members := openAll(t, devSettings(t, 1)...)
	logins := loginsOf(t, "ada")
	changeTrust(t, members, &quoratev1.ChangeTrustRequest{PutLogins: logins})
	service := quoratev1.NewTrustServiceClient(connectAs(t, members[0], pki.RoleAdministrator))
	hash := logins[0].GetPasswordHash()
	secret := hash[strings.LastIndex(hash, "$")+1:]
	certificate, _, err := pki.EnsureApplicationCertificate(t.TempDir(), "urn:quorate:test", []string{"localhost"}, time.Now())
	must(t, err)
	item := func(kind string, der []byte) *quoratev1.ChangeTrustRequest {
		return &quoratev1.ChangeTrustRequest{PutItems: []*quoratev1.TrustItem{{Store: fsm.StoreUsers, Kind: kind, Der: der}}}
	}
	user := func(hash string) *quoratev1.ChangeTrustRequest {
		return &quoratev1.ChangeTrustRequest{PutLogins: []*quoratev1.Login{{Name: "eve", Role: "viewer", PasswordHash: hash}}}
	}
	for name, request := range map[string]*quoratev1.ChangeTrustRequest{
		"no certificate":          item(fsm.TrustKindTrusted, []byte("text")),
		"two certificates":        item(fsm.TrustKindTrusted, append(certificate[:len(certificate):len(certificate)], certificate...)),
		"a certificate as a list": item(fsm.TrustKindCRL, certificate),
		"a password as a hash":    user(secret),
		"a hash that takes long":  user(strings.Replace(hash, "t=2", "t=99", 1)),
	} {
		request.RequestId = rand.Text()
		if _, err := service.ChangeTrust(t.Context(), request); status.Code(err) != codes.InvalidArgument || strings.Contains(err.Error(), secret) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if list, err := service.ListTrust(t.Context(), &quoratev1.ListTrustRequest{}); err != nil || len(list.GetLogins()) != 1 || strings.Contains(list.String(), secret) {
		t.Errorf("the list: %v, %v", list, err)
	}
	for role, told := range map[pki.Role]bool{pki.RoleOperator: false, pki.RoleAdministrator: true} {
		events, err := quoratev1.NewEventServiceClient(connectAs(t, members[0], role)).ListEvents(t.Context(), &quoratev1.ListEventsRequest{})
		if said := fmt.Sprint(events); err != nil || strings.Contains(said, "trust_changed") != told || strings.Contains(said, secret) {
			t.Errorf("%s is told %s, %v", role, said, err)
		}
	}
}
