package endpoint

import (
	"errors"
	"testing"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/server"
)

func TestOldPanelLocksNobodyOut(t *testing.T) {
	s := guard(t, func(c *Config) { c.AllowNone = true })
	panel, other := certificateOf(t, "urn:demo:client"), certificateOf(t, "urn:demo:ada")
	trust(t, s.applications, panel)
	trust(t, s.applications, other)
	if err := login.Add(s.list, server.RoleNames(), login.User{Name: "ada", Role: "operator"}, []byte("lovelace")); err != nil {
		t.Fatal(err)
	}
	for policy, mode := range map[string]ua.MessageSecurityMode{basic: encrypt, ua.SecurityPolicyURINone: ua.MessageSecurityModeNone} {
		for i := range 12 {
			err := s.connect(t, panel, policy, mode, ua.UserTokenTypeUserName, gopcua.AuthUsername("ada", "last year's"))
			if !errors.Is(err, ua.StatusBadUserAccessDenied) {
				t.Fatalf("%s: the panel: %v", policy, err)
			}
			if err := s.connect(t, other, policy, mode, ua.UserTokenTypeUserName, gopcua.AuthUsername("ada", "lovelace")); err != nil {
				t.Errorf("%s: login %d of the same user at the same address: %v", policy, i, err)
			}
		}
	}
}
