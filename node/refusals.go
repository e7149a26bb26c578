package node

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// maxReasonBytes bounds the reason of a refusal, which may quote a certificate.
const maxReasonBytes = 512

// certifying is a Transport whose handshakes may fail for certificates.
type certifying interface {
	// Refusals returns the latest handshakes with other members that failed for a certificate.
	Refusals() []*quoratev1.HandshakeRefusal
	// InDoubt says that a handshake with a member would tell something new: the last one was refused,
	// or showed a certificate that this member has replaced since.
	InDoubt(id string) bool
}

// handshakes holds how the last call of each member went. Calls that come in don't count: anybody
// can make one with a certificate that bears a member's name. Each member calls all others, so both
// directions are known to one of the two.
type handshakes struct {
	mu   sync.Mutex
	last map[string]lastHandshake
}

type lastHandshake struct {
	shown   *x509.Certificate
	refusal *quoratev1.HandshakeRefusal
}

// unaccepted is why this member does not accept the certificate of one that it called.
type unaccepted struct{ error }

func (u unaccepted) Unwrap() error { return u.error }

// clientTLS is for calling a member. What it has against a certificate is an unaccepted.
func (t *NetTransport) clientTLS(id string) *tls.Config {
	config := t.creds.MemberClientTLS(id)
	if verify := config.VerifyConnection; verify != nil {
		config.VerifyConnection = func(state tls.ConnectionState) error {
			if err := verify(state); err != nil {
				return unaccepted{err}
			}
			return nil
		}
	}
	return config
}

// ownCertificate returns what this member shows now, nil without TLS.
func (t *NetTransport) ownCertificate() *x509.Certificate {
	if holder, ok := t.creds.(interface {
		InUse() (*x509.Certificate, []*x509.Certificate)
	}); ok {
		leaf, _ := holder.InUse()
		return leaf
	}
	return nil
}

// noteHandshake keeps the outcome of a call in which self showed a certificate to id.
func (t *NetTransport) noteHandshake(self, id string, shown *x509.Certificate, err error) {
	if id == "" || shown == nil || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, net.ErrClosed) {
		return // The connection may have ended before an alert was read.
	}
	h := &t.handshakes
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, known := h.last[id]; h.last == nil || !known && len(h.last) >= maxPeers {
		h.last = map[string]lastHandshake{}
	}
	refusal := refusalOf(self, id, shown, err, time.Now())
	if before := h.last[id].refusal; refusal != nil && before.GetMember() != refusal.GetMember() {
		t.logger.Error("a member's certificate is refused", "of", refusal.GetMember(), "by", refusal.GetBy(), "reason", refusal.GetReason())
	}
	if before, known := h.last[id]; known && err != nil && refusal == nil {
		shown = before.shown // Nothing was learnt of this one.
	}
	h.last[id] = lastHandshake{shown: shown, refusal: refusal}
}

// refusalOf returns nil for a call that went well, or failed for something else than a certificate.
func refusalOf(self, id string, shown *x509.Certificate, err error, now time.Time) *quoratev1.HandshakeRefusal {
	if theirs := (unaccepted{}); errors.As(err, &theirs) {
		// The present time is left out, so that the reason stays the same.
		reason := strings.TrimPrefix(strings.TrimPrefix(theirs.Error(), "pki: "), "x509: ")
		if invalid := (x509.CertificateInvalidError{}); errors.As(err, &invalid) && invalid.Reason == x509.Expired {
			reason = outOfDate(invalid.Cert, now)
		}
		return &quoratev1.HandshakeRefusal{
			By: self, Member: id, Reason: strings.ToValidUTF8(reason[:min(len(reason), maxReasonBytes)], "?"),
			AuthorityInDoubt: errors.As(err, &x509.UnknownAuthorityError{}),
		}
	}
	// An alert says no more than that the certificate is bad.
	if alert := (*net.OpError)(nil); !errors.As(err, &alert) || alert.Op != "remote error" || !strings.Contains(alert.Err.Error(), "certificate") {
		return nil
	}
	mine := &quoratev1.HandshakeRefusal{By: id, Member: self}
	switch {
	case now.After(shown.NotAfter):
		mine.Reason = outOfDate(shown, now)
	case len(shown.ExtKeyUsage) > 0 && !slices.Contains(shown.ExtKeyUsage, x509.ExtKeyUsageClientAuth) && !slices.Contains(shown.ExtKeyUsage, x509.ExtKeyUsageAny):
		mine.Reason = "it lacks the extended key usage clientAuth"
	default:
		mine.Reason, mine.AuthorityInDoubt = fmt.Sprintf("it is revoked, or of an authority that %s lacks; the status at %[1]s says which", id), true
	}
	return mine
}

func outOfDate(c *x509.Certificate, now time.Time) string {
	what := "it"
	if c.IsCA {
		what = "its authority"
	}
	if now.Before(c.NotBefore) {
		return what + " is not valid before " + c.NotBefore.UTC().Format(time.RFC3339)
	}
	return what + " expired at " + c.NotAfter.UTC().Format(time.RFC3339)
}

// Refusals implements certifying.
func (t *NetTransport) Refusals() (all []*quoratev1.HandshakeRefusal) {
	t.handshakes.mu.Lock()
	defer t.handshakes.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(t.handshakes.last)) {
		if refusal := t.handshakes.last[id].refusal; refusal != nil {
			all = append(all, refusal)
		}
	}
	return all
}

// InDoubt implements certifying.
func (t *NetTransport) InDoubt(id string) bool {
	own := t.ownCertificate()
	t.handshakes.mu.Lock()
	defer t.handshakes.mu.Unlock()
	last, known := t.handshakes.last[id]
	return known && (last.refusal != nil || !last.shown.Equal(own))
}

// refusals returns those between this member and others of its configuration.
func (n *Node) refusals() []*quoratev1.HandshakeRefusal {
	t, ok := n.cfg.Transport.(certifying)
	if !ok {
		return nil
	}
	return slices.DeleteFunc(t.Refusals(), func(r *quoratev1.HandshakeRefusal) bool {
		_, by := n.server(r.GetBy())
		_, member := n.server(r.GetMember())
		return !by || !member
	})
}

// markRefused says of each member why it is refused, by what those that answered tell. That is the
// one whose certificate it is, unless it has a majority and the other, who may lack an authority,
// has none.
func markRefused(members []*quoratev1.Member) {
	var all []*quoratev1.HandshakeRefusal
	byID := map[string]*quoratev1.Member{}
	for _, m := range members {
		byID[m.GetId()] = m
		for _, r := range m.GetRefusals() {
			if r.GetBy() == m.GetId() { // Who refuses knows best why.
				all = slices.Insert(all, 0, r)
			} else {
				all = append(all, r)
			}
		}
	}
	hasMajority := func(id string) bool {
		voters, with := 0, 0
		for _, m := range members {
			if m.GetSuffrage() != quoratev1.Suffrage_SUFFRAGE_VOTER {
				continue
			}
			if voters++; !slices.ContainsFunc(all, func(r *quoratev1.HandshakeRefusal) bool {
				return r.GetBy() == id && r.GetMember() == m.GetId() || r.GetMember() == id && r.GetBy() == m.GetId()
			}) {
				with++
			}
		}
		return 2*with > voters
	}
	// The first reason stands, so those that are certain go first.
	for _, inDoubt := range []bool{false, true} {
		for _, r := range all {
			blamed := byID[r.GetMember()]
			if inDoubt && hasMajority(r.GetMember()) && !hasMajority(r.GetBy()) {
				blamed = byID[r.GetBy()]
			}
			if r.GetAuthorityInDoubt() == inDoubt && blamed != nil && blamed.Refused == "" {
				blamed.Refused = fmt.Sprintf("%s does not accept the certificate of %s: %s", r.GetBy(), r.GetMember(), r.GetReason())
			}
		}
	}
}
