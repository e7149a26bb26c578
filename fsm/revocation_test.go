package fsm

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

func revoking(kind, value, issuer, reason string) *logv1.Command {
	return &logv1.Command{Body: &logv1.Command_RevokeAccess{RevokeAccess: &logv1.RevokeAccess{
		Subject: &quoratev1.AccessSubject{Kind: kind, Value: value, Issuer: issuer}, Reason: reason,
	}}}
}

func TestRevocationsAreFoundByNameAndByAnyCertificateOfAChain(t *testing.T) {
	s, fingerprint := New(), strings.Repeat("ab", 32)
	administer(t, s, revoking(SubjectPerson, "eve", "", "name"), "")
	administer(t, s, revoking(SubjectSerial, "1f", "", "serial"), "")
	administer(t, s, revoking(SubjectSerial, "2f", "Plant CA", "issuer"), "")
	administer(t, s, revoking(SubjectFingerprint, fingerprint, "", "fingerprint"), "")
	good := CertificateMarks{Serial: "2f", Issuer: "Other CA", Fingerprints: []string{strings.Repeat("cd", 32)}}
	for _, c := range []struct {
		kind, name string
		second     CertificateMarks
		want       string
	}{
		{SubjectPerson, "eve", good, "name"},
		{SubjectMember, "eve", good, ""},
		{SubjectPerson, "Eve", good, ""},
		{"", "", CertificateMarks{Serial: "1f", Issuer: "Any CA"}, "serial"},
		{SubjectPerson, "bob", CertificateMarks{Serial: "2f", Issuer: "Plant CA"}, "issuer"},
		{SubjectPerson, "bob", CertificateMarks{Fingerprints: []string{"00", fingerprint}}, "fingerprint"},
	} {
		for _, list := range []*Revocations{s.Revocations(), NewRevocations(4, s.Revocations().All())} {
			if got := list.Find(c.kind, c.name, good, c.second).GetReason(); got != c.want {
				t.Errorf("%s %s with %v is revoked by %q, not %q", c.kind, c.name, c.second, got, c.want)
			}
		}
	}
}

func TestRevocationsAreBounded(t *testing.T) {
	s, issuer := New(), strings.Repeat("i", MaxIssuerBytes)
	administer(t, s, revoking(SubjectPerson, strings.Repeat("p", MaxSubjectBytes+1), "", ""), ReasonTooLong)
	administer(t, s, revoking(SubjectSerial, "1", issuer+"i", ""), ReasonTooLong)
	serial := func(i int) string { return fmt.Sprintf("1%0*x", MaxSubjectBytes-1, i) }
	for i := range MaxRevocations {
		administer(t, s, revoking(SubjectSerial, serial(i), issuer, strings.Repeat("r", MaxTextBytes)), "")
	}
	if size := proto.Size(&quoratev1.ListRevocationsResponse{Revocations: s.Revocations().All()}); size > 3<<20 {
		t.Errorf("the longest list has %d bytes, which leaves no room for long names of actors", size)
	}
	administer(t, s, revoking(SubjectPerson, "eve", "", ""), ReasonTooManyRevocations)
	administer(t, s, revoking(SubjectSerial, serial(0), issuer, "another reason"), "")
}

func TestRevocationsAreInSnapshotsAndDigests(t *testing.T) {
	s := New()
	administer(t, s, revoking(SubjectPerson, "eve", "", "left"), "")
	restored, err := Restore(bytes.NewReader(write(t, s)))
	if err != nil || restored.Digest() != s.Digest() || restored.Revocations().Revision() != 1 || restored.Revocations().Find(SubjectPerson, "eve") == nil {
		t.Fatalf("restored: %v", err)
	}
	for name, breakIt := range map[string]func(*Revocations){
		"no revision":      func(r *Revocations) { r.revision = 0 },
		"a later revision": func(r *Revocations) { r.revision = s.Revision() + 1 },
		"a misplaced one":  func(r *Revocations) { r.bySubject.Set("person bob ", r.All()[0]) },
	} {
		broken := s.Snapshot()
		breakIt(broken.Revocations())
		if broken.Check() == nil || broken.Digest() == s.Digest() || s.Check() != nil {
			t.Errorf("%s goes unnoticed, or has reached the original", name)
		}
	}
}
