package member

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/fsm"
	"quorate/gateway/testbed"
	"quorate/opcua/certstore"
	"quorate/opcua/session"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestPasswordGoesToItsHostsAndToTrustedCertificatesOnly(t *testing.T) {
	t.Parallel()
	testbed.Need(t)
	url := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1, User: "ann", Password: somePassword}).URL
	s, file := devSettings(t, 1, "opcua.trustAll=false")[0], filepath.Join(t.TempDir(), "password")
	writeFile(t, file, []byte(somePassword+"\n"))
	s.Gateway.Secrets = []secretSettings{{Name: "plc", File: file, Hosts: []string{strings.TrimPrefix(url, "opc.tcp://")}}}
	members := openAll(t, s)
	connect := func(source *quoratev1.Source) error {
		options, err := members[0].login.options(source)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
		defer cancel()
		opened, err := session.Open(ctx, source.GetUrls()[0], options)
		if err == nil {
			opened.Close()
		}
		return err
	}
	as := func(policy, secret string, urls ...string) *quoratev1.Source {
		return &quoratev1.Source{Urls: urls, Policy: policy, User: "ann", PasswordSecret: secret}
	}
	refused := func(source *quoratev1.Source, want string) {
		t.Helper()
		if err := connect(source); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), somePassword) {
			t.Errorf("%v: %v, want %s", source, err, want)
		}
	}
	plain := startTankLine(t).URL()
	refused(as("", "other", url), "add it to the member's setting gateway.secrets")
	refused(as("", "plc", url, plain), "add that to its hosts in the member's setting gateway.secrets")
	if err := connect(&quoratev1.Source{Urls: []string{plain}}); !errors.Is(err, errOnlyNone) {
		t.Errorf("a source without security, and no policy: %v", err)
	}
	refused(as(session.None, "plc", url), "quorate pki trust --group --data-dir")

	entries, err := members[0].login.application.trusted.List()
	must(t, err)
	i := slices.IndexFunc(entries, func(e certstore.Entry) bool { return e.State == certstore.Rejected })
	if i < 0 {
		t.Fatal("the source's certificate is not among the rejected")
	}
	refused(as("", "plc", url), entries[i].Fingerprint[:shownFingerprint])
	changeTrust(t, members, &quoratev1.ChangeTrustRequest{PutItems: []*quoratev1.TrustItem{
		{Store: fsm.StoreApplications, Kind: fsm.TrustKindTrusted, Der: entries[i].Certificate.Raw},
	}})
	must(t, errors.Join(connect(as("", "plc", url)), connect(as(session.None, "plc", url))))
}

func TestGatewaySecretsAreCheckedAndKeptFromOrigins(t *testing.T) {
	for text, want := range map[string]string{
		"}, gateway: {secrets: [{name: a, file: f}]":                                       "gateway.secrets[0].hosts: is missing",
		"directories: [DIR/s]}, gateway: {secrets: [{name: a, file: DIR/s/a, hosts: [h]}]": "contains gateway.secrets[0].file",
	} {
		if _, err := loadOrigins(t, t.TempDir(), text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}
