package fsm

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// trusting puts the items from one number up to another, each of so many bytes.
func trusting(from, to, size int) *logv1.Command {
	c := &logv1.ChangeTrust{}
	for i := from; i < to; i++ {
		der := make([]byte, size)
		copy(der, fmt.Sprint(i))
		c.PutItems = append(c.PutItems, &quoratev1.TrustItem{Store: StoreUsers, Kind: TrustKindTrusted, Der: der})
	}
	return &logv1.Command{Body: &logv1.Command_ChangeTrust{ChangeTrust: c}}
}

func addingUsers(prefix string, count int) *logv1.Command {
	c := &logv1.ChangeTrust{}
	for i := range count {
		c.PutLogins = append(c.PutLogins, &quoratev1.Login{Name: fmt.Sprint(prefix, i), Role: "viewer", PasswordHash: "$argon2id$"})
	}
	return &logv1.Command{Body: &logv1.Command_ChangeTrust{ChangeTrust: c}}
}

func TestTrustListsAreBounded(t *testing.T) {
	s := New()
	administer(t, s, trusting(0, MaxTrustItems+1, 8), ReasonTrustFull)
	administer(t, s, trusting(0, MaxTrustItems, 8), "")
	administer(t, s, addingUsers(strings.Repeat("u", MaxLoginBytes), 1), ReasonInvalidTrust)
	administer(t, s, addingUsers("u", MaxLogins), "")
	administer(t, s, addingUsers("v", 1), ReasonTrustFull)

	s = New()
	administer(t, s, trusting(0, 1, MaxTrustItemBytes+1), ReasonInvalidTrust)
	administer(t, s, trusting(0, MaxTrustListBytes/MaxTrustItemBytes, MaxTrustItemBytes), "")
	administer(t, s, trusting(0, 1, 1), ReasonTrustFull)
	if restored, err := Restore(bytes.NewReader(write(t, s))); err != nil || restored.Digest() != s.Digest() {
		t.Errorf("the largest lists are not restored: %v", err)
	}
}

func TestTrustIsInSnapshotsAndDigests(t *testing.T) {
	s := New()
	administer(t, s, trusting(0, 2, 8), "")
	administer(t, s, addingUsers("u", 2), "")
	restored, err := Restore(bytes.NewReader(write(t, s)))
	if err != nil || restored.Digest() != s.Digest() || len(restored.TrustItems()) != 2 || len(restored.Logins()) != 2 || restored.TrustRevision() != 2 {
		t.Fatalf("restored: %v", err)
	}
	for name, breakIt := range map[string]func(*State){
		"no revision":       func(s *State) { s.trust.revision = 0 },
		"a later revision":  func(s *State) { s.trust.revision = s.Revision() + 1 },
		"a misplaced item":  func(s *State) { s.trust.items.Set("users/", s.TrustItems()[0]) },
		"a misplaced login": func(s *State) { s.trust.logins.Set("password/", s.Logins()[0]) },
	} {
		broken := s.Snapshot()
		breakIt(broken)
		if broken.Check() == nil || broken.Digest() == s.Digest() || s.Check() != nil {
			t.Errorf("%s goes unnoticed, or has reached the original", name)
		}
	}
}
