package rpc

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// Reasons for which a revocation is refused without force.
const (
	ReasonLocksOutCaller = "LOCKS_OUT_CALLER"
	ReasonCostsQuorum    = "COSTS_QUORUM"
)

// prepareRevocation refuses, unless it is forced, a revocation that locks the caller out or costs
// the quorum. It has a leader that is about to be revoked hand over, which saves an election.
func (s *Server) prepareRevocation(ctx context.Context, subject *quoratev1.AccessSubject, force bool) error {
	members, err := s.config.Node.Members(ctx) // It connects to all, so that their certificates are known.
	if err != nil {
		return err
	}
	who := callerFrom(ctx)
	own, shown := s.certificatesOf(who)
	planned := fsm.NewRevocations(0, []*quoratev1.Revocation{{Subject: subject}})
	if !force && planned.Find(fsm.SubjectPerson, who.name, own...) != nil {
		return needsForce(ReasonLocksOutCaller, "that is your own access, and only another administrator could restore it")
	}
	var hit []string
	var voters, left int
	var leaderHit, selfHit bool
	var successor string
	for _, m := range members {
		revoked := planned.Find(fsm.SubjectMember, m.GetId(), shown[m.GetId()]...) != nil
		leaderHit, selfHit = leaderHit || revoked && m.GetLeader(), selfHit || revoked && m.GetId() == s.config.Node.ID()
		if m.GetSuffrage() != quoratev1.Suffrage_SUFFRAGE_VOTER {
			continue
		}
		if voters++; revoked && m.GetReachable() {
			hit = append(hit, m.GetId())
		} else if m.GetReachable() {
			left, successor = left+1, m.GetId()
		}
	}
	quorate := 2*left > voters
	switch {
	case !force && len(hit) > 0 && !quorate:
		return needsForce(ReasonCostsQuorum, fmt.Sprintf("without %s, %d of %d voters would answer, and the group could change nothing, "+
			"not this either: add or bring back a voter first, or remove the member", strings.Join(hit, ", "), left, voters))
	case !force && selfHit:
		// Clients go on to another member.
		return newStatus(failures[node.NotReady], "this member would be cut off before it has the answer: ask another", nil).Err()
	case leaderHit && quorate:
		// If it fails, the others cut the leader off all the same, and elect.
		_, _ = s.config.Node.TransferLeadership(ctx, successor)
	}
	return nil
}

// certificatesOf returns the chain of a caller, and that which each member has shown last.
func (s *Server) certificatesOf(who caller) (own []fsm.CertificateMarks, members map[string][]fsm.CertificateMarks) {
	if s.config.Credentials == nil {
		return nil, nil
	}
	marks := func(p pki.Peer) (all []fsm.CertificateMarks) {
		for _, certificate := range p.Chain {
			all = append(all, fsm.CertificateMarks(pki.MarksOf(certificate)))
		}
		return all
	}
	members = map[string][]fsm.CertificateMarks{}
	for _, p := range s.config.Credentials.Peers() {
		if p.Member {
			members[p.Name] = marks(p)
		} else if p.Name == who.name && p.Address == who.address {
			own = marks(p)
		}
	}
	return own, members
}

func needsForce(reason, message string) error {
	return newStatus(failure{code: codes.FailedPrecondition, reason: reason}, message+"; force (--force) revokes it all the same", nil).Err()
}
