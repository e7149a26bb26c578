package member

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"net"

	"github.com/gopcua/opcua/ua"

	"quorate/fsm"
	"quorate/opcua/server"
	"quorate/opcua/wire"
	"quorate/pki"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// errNoTrail says that some member is too old to keep the audit trail.
var errNoTrail = errors.New("the group's command version has no audit trail")

// newAuditQueue makes the queue of a member, whose node is opened before the queue runs.
func (p *parts) newAuditQueue(m *Member, credentials *pki.Credentials) *auditQueue {
	q := newAuditQueue(p.settings.Member, memberClock(p.settings.Clock.WallOffsetFile).Wall, p.logger,
		func(ctx context.Context, batch *logv1.Command) error {
			if m.node.Local().State.CommandVersion() < fsm.AccessVersion {
				return errNoTrail
			}
			outcome, err := m.node.Propose(ctx, batch)
			if refusal := fsm.RefusalOf(outcome); refusal != nil {
				return refusal
			}
			return err
		})
	if credentials != nil {
		credentials.OnRefusal(q.addRefusedCertificate)
	}
	return q
}

// auditBatch makes the command for some records. It has a request id, so that it may be sent again.
func auditBatch(records []*quoratev1.AuditRecord) *logv1.Command {
	return &logv1.Command{RequestId: "audit-" + rand.Text(), Body: &logv1.Command_RecordAudit{RecordAudit: &logv1.RecordAudit{Records: records}}}
}

// witness records what an OPC UA client did.
func (q *auditQueue) witness(d server.Deed) {
	r := &quoratev1.AuditRecord{
		Actor:  &quoratev1.Actor{Name: d.By.Name, Role: d.By.Role.String(), Address: d.By.Address},
		Method: d.Service, Object: d.Object, Detail: d.Method, Result: fsm.AuditAccepted, Class: fsm.AuditChanges,
	}
	if d.Status&ua.StatusBad != 0 {
		r.Result, r.Reason, r.Class = fsm.AuditRefused, wire.StatusName(d.Status), fsm.AuditRefusals
	}
	switch {
	case d.Service == server.DeedConnect || d.Service == server.DeedLogin || d.By.Name == "":
		r.Actor.Role, r.Class = "", fsm.AuditStrangers
	case d.Status == ua.StatusBadTimeout:
		r.Result = fsm.AuditUnknown
	case d.Status == ua.StatusBadOutOfService:
		r.Result = fsm.AuditFailed
	}
	q.add(r)
}

// addWrite records a write or a call that the gateway has carried to a source, or has tried to.
func (q *auditQueue) addWrite(r *quoratev1.AuditRecord) {
	r.Class = fsm.AuditWrites
	q.add(r)
}

// addRefusedCertificate records a caller whom the gRPC, HTTP or raft port has turned away.
func (q *auditQueue) addRefusedCertificate(from net.Addr, shown *x509.Certificate, why error) {
	q.add(&quoratev1.AuditRecord{
		Actor:  &quoratev1.Actor{Name: shown.Subject.CommonName, Address: from.String()},
		Method: server.DeedConnect, Object: fmt.Sprintf("%x", sha256.Sum256(shown.Raw)), Detail: why.Error(),
		Result: fsm.AuditRefused, Reason: "CERTIFICATE_REFUSED", Class: fsm.AuditStrangers,
	})
}
