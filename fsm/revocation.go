package fsm

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Limits of revocations. One answer lists all of them, in less than 4 MiB.
const (
	MaxRevocations = 2500
	// MaxSubjectBytes bounds a name, an ApplicationUri and a serial.
	MaxSubjectBytes = 512
	// MaxIssuerBytes bounds the common name of an issuer: 64 characters.
	MaxIssuerBytes = 256
)

// Reasons of refusals that concern revocations.
const (
	ReasonInvalidSubject     = "INVALID_SUBJECT"
	ReasonNotRevoked         = "NOT_REVOKED"
	ReasonTooManyRevocations = "TOO_MANY_REVOCATIONS"
)

// The kinds of an AccessSubject.
const (
	SubjectPerson      = "person"
	SubjectMember      = "member"
	SubjectAdapter     = "adapter"
	SubjectApplication = "application"
	SubjectSerial      = "serial"
	SubjectFingerprint = "fingerprint"
)

// What an AccessChange event says.
const (
	AccessRevoked  = "revoked"
	AccessRestored = "restored"
)

// Revocations are those whom no member lets in (docs/security.md).
type Revocations struct {
	bySubject tree.Map[string, *quoratev1.Revocation]
	revision  uint64
}

// revocationSection is the number of its section in the digest.
const revocationSection = 27

var revocationResource = resource{
	name:   "revocation",
	create: func(s *State) { s.revocations = *NewRevocations(0, nil) },
	share:  func(from, to *State) { to.revocations.bySubject = from.revocations.bySubject.Snapshot() },
	commands: []command{
		publicCommand(AccessVersion, (*application).revokeAccess),
		publicCommand(AccessVersion, (*application).restoreAccess),
	},
	records: []record{
		recordOf((*State).writeRevocationsRecord, (*State).restoreRevocationsRecord),
		recordsIn(func(s *State) *tree.Map[string, *quoratev1.Revocation] { return &s.revocations.bySubject },
			func(r *quoratev1.Revocation) string { return subjectKey(r.GetSubject()) }),
	},
	digest: func(s *State, d *digester) {
		if d.section(revocationSection, s.revocations.revision != 0) {
			d.uint(s.revocations.revision)
			digestList(d, &s.revocations.bySubject)
		}
	},
	check: (*State).checkRevocations,
}

// NewRevocations makes a list outside any state, such as from a copy that was saved.
func NewRevocations(revision uint64, all []*quoratev1.Revocation) *Revocations {
	r := &Revocations{bySubject: tree.NewStrings[*quoratev1.Revocation](), revision: revision}
	for _, one := range all {
		r.bySubject.Set(subjectKey(one.GetSubject()), one)
	}
	return r
}

// Revocations returns those of the state.
func (s *State) Revocations() *Revocations { return &s.revocations }

// Revision is that of the last change; 0 if there never was one.
func (r *Revocations) Revision() uint64 { return r.revision }

// All returns the revocations by kind, value and issuer.
func (r *Revocations) All() (all []*quoratev1.Revocation) {
	putAll(&r.bySubject, func(one *quoratev1.Revocation) { all = append(all, one) })
	return all
}

// CertificateMarks are what a certificate is revoked by, in the forms of AccessSubject. A pki.Marks
// converts to it.
type CertificateMarks struct {
	Serial, Issuer string
	Fingerprints   []string
}

// Find returns a revocation of the holder of a name, or of one of the certificates that he shows;
// nil if there is none. The kind is empty for somebody without a name.
func (r *Revocations) Find(kind, name string, chain ...CertificateMarks) *quoratev1.Revocation {
	if r.bySubject.Len() == 0 {
		return nil
	}
	keys := []string{revocationKey(kind, name, "")}
	for _, c := range chain {
		keys = append(keys, revocationKey(SubjectSerial, c.Serial, ""), revocationKey(SubjectSerial, c.Serial, c.Issuer))
		for _, fingerprint := range c.Fingerprints {
			keys = append(keys, revocationKey(SubjectFingerprint, fingerprint, ""))
		}
	}
	for _, key := range keys {
		if found, ok := r.bySubject.Get(key); ok {
			return found
		}
	}
	return nil
}

// revocationKey is unambiguous, since only serials have issuers, and those are hex digits.
func revocationKey(kind, value, issuer string) string { return kind + " " + value + " " + issuer }

func subjectKey(s *quoratev1.AccessSubject) string {
	return revocationKey(s.GetKind(), s.GetValue(), s.GetIssuer())
}

// DescribeSubject names a subject in a sentence.
func DescribeSubject(s *quoratev1.AccessSubject) string {
	if s.GetIssuer() != "" {
		return s.GetKind() + " " + quote(s.GetValue()) + " of " + quote(s.GetIssuer())
	}
	return s.GetKind() + " " + quote(s.GetValue())
}

// revokeAccess keeps by whom and since when, where only the reason changes.
func (a *application) revokeAccess(c *logv1.RevokeAccess) (*logv1.Outcome, *Refusal) {
	s := c.GetSubject()
	if r := firstRefusal(CheckSubject(s), checkText("reason", c.GetReason(), MaxTextBytes)); r != nil {
		return nil, r
	}
	revocation := &quoratev1.Revocation{
		Subject: &quoratev1.AccessSubject{Kind: s.GetKind(), Value: s.GetValue(), Issuer: s.GetIssuer()},
		Reason:  c.GetReason(), Actor: a.actor(), Since: a.wallTime(),
	}
	switch before, revoked := a.revocations.bySubject.Get(subjectKey(s)); {
	case revoked && (c.GetReason() == "" || c.GetReason() == before.GetReason()):
		return done(), nil
	case revoked:
		revocation.Actor, revocation.Since = before.GetActor(), before.GetSince()
	case a.revocations.bySubject.Len() >= MaxRevocations:
		return nil, refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyRevocations, "subject",
			"a group keeps %d revocations: restore those whose certificates have expired, or use a CRL", MaxRevocations)
	}
	a.revocations.bySubject.Set(subjectKey(s), revocation)
	a.accessChanged(AccessRevoked, revocation)
	return done(), nil
}

func (a *application) restoreAccess(c *logv1.RestoreAccess) (*logv1.Outcome, *Refusal) {
	if r := CheckSubject(c.GetSubject()); r != nil {
		return nil, r
	}
	key := subjectKey(c.GetSubject())
	revocation, revoked := a.revocations.bySubject.Get(key)
	if !revoked {
		return nil, refuse(logv1.Kind_KIND_NOT_FOUND, ReasonNotRevoked, "subject",
			"%s is not revoked: list the revocations, and name one as it stands there", DescribeSubject(c.GetSubject()))
	}
	a.revocations.bySubject.Delete(key)
	a.accessChanged(AccessRestored, revocation)
	return done(), nil
}

func (a *application) accessChanged(change string, r *quoratev1.Revocation) {
	a.revocations.revision = a.clock.revision
	a.emit(&quoratev1.Event{Body: &quoratev1.Event_AccessChanged{
		AccessChanged: &quoratev1.AccessChange{Change: change, Subject: r.GetSubject(), Reason: r.GetReason()},
	}})
}

// CheckSubject refuses a subject that could never match anybody.
func CheckSubject(s *quoratev1.AccessSubject) *Refusal {
	value := s.GetValue()
	hex := value != "" && strings.Trim(value, "0123456789abcdef") == ""
	var valid bool
	var form string
	switch s.GetKind() {
	case SubjectPerson, SubjectApplication:
		valid, form = value != "", "a name"
	case SubjectMember, SubjectAdapter:
		valid, form = validID(value), idForm
	case SubjectSerial:
		valid, form = hex && (value == "0" || value[0] != '0'), "lower-case hex digits without leading zeros"
	case SubjectFingerprint:
		valid, form = hex && len(value) == 2*sha256.Size, "a SHA-256: 64 lower-case hex digits"
	default:
		return invalid(ReasonInvalidSubject, "subject.kind", "it must be person, member, adapter, application, serial or fingerprint")
	}
	switch {
	case !valid:
		return invalid(ReasonInvalidSubject, "subject.value", "%s is no %s: it must be %s", quote(value), s.GetKind(), form)
	case s.GetIssuer() != "" && s.GetKind() != SubjectSerial:
		return invalid(ReasonInvalidSubject, "subject.issuer", "only a serial has an issuer: leave it out")
	}
	return firstRefusal(checkText("subject.value", value, MaxSubjectBytes), checkText("subject.issuer", s.GetIssuer(), MaxIssuerBytes))
}

func (s *State) writeRevocationsRecord(put func(*logv1.RevocationsRecord)) {
	if s.revocations.revision != 0 {
		put(&logv1.RevocationsRecord{Revision: s.revocations.revision})
	}
}

func (s *State) restoreRevocationsRecord(r *logv1.RevocationsRecord) error {
	if s.revocations.revision != 0 || r.GetRevision() == 0 {
		return fmt.Errorf("%w: the revision of the revocations is there twice, or is 0", ErrCorrupt)
	}
	s.revocations.revision = r.GetRevision()
	return nil
}

func (s *State) checkRevocations() error {
	r := &s.revocations
	if count := r.bySubject.Len(); r.revision > s.clock.revision || r.revision == 0 && count > 0 || count > MaxRevocations {
		return errors.New("revocations: they are too many, or their revision is missing or from the future")
	}
	for key, one := range r.bySubject.All() {
		if CheckSubject(one.GetSubject()) != nil || key != subjectKey(one.GetSubject()) || len(one.GetReason()) > MaxTextBytes {
			return fmt.Errorf("revocation %q is not valid, or is misplaced", key)
		}
	}
	return nil
}
