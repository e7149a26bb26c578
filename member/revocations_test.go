package member

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestRevokedCallersLoseTheirStreamsAtEveryMember(t *testing.T) {
	t.Parallel()
	g := newGuardedGroup(t)
	var bystanders atomic.Int64
	g.openStreams(0, g.ada, &bystanders)
	for _, kind := range []string{fsm.SubjectPerson, fsm.SubjectSerial, fsm.SubjectFingerprint} {
		who, marks := g.issue(pki.IssueRequest{Person: "by-" + kind, Role: pki.RoleViewer})
		subject := map[string]*quoratev1.AccessSubject{
			fsm.SubjectPerson:      {Kind: kind, Value: "by-person"},
			fsm.SubjectSerial:      {Kind: kind, Value: marks.Serial, Issuer: marks.Issuer},
			fsm.SubjectFingerprint: {Kind: kind, Value: marks.Fingerprints[0]},
		}[kind]
		var open atomic.Int64
		for i := range g.members {
			g.openStreams(i, who, &open)
		}
		g.change(0, fsm.AccessRevoked, subject)
		testkit.Eventually(t, "all streams end", func() bool { return open.Load() == 0 })
		g.told(who, codes.Unauthenticated, "401", "is revoked")
		g.change(1, fsm.AccessRestored, subject)
		g.told(who, codes.OK, "200", "")
	}
	listed, marks := g.issue(pki.IssueRequest{Person: "listed", Role: pki.RoleViewer})
	var open atomic.Int64
	g.openStreams(2, listed, &open)
	g.writeCRL(marks.Serial)
	testkit.Eventually(t, "a CRL ends streams", func() bool { return open.Load() == 0 })
	g.told(listed, codes.Unauthenticated, "401", "CRL")
	adapter, _ := g.issue(pki.IssueRequest{Adapter: "ada"})
	g.change(0, fsm.AccessRevoked, &quoratev1.AccessSubject{Kind: fsm.SubjectAdapter, Value: "ada"})
	g.told(adapter, codes.Unauthenticated, "401", "is revoked")
	if bystanders.Load() != 3 {
		t.Errorf("%d of 3 streams of somebody else are open", bystanders.Load())
	}
	for role, told := range map[pki.Role]bool{pki.RoleOperator: false, pki.RoleAdministrator: true} {
		events, err := quoratev1.NewEventServiceClient(connectAs(t, g.members[0], role)).ListEvents(t.Context(), &quoratev1.ListEventsRequest{})
		if err != nil || strings.Contains(fmt.Sprint(events), "access_changed") != told {
			t.Errorf("%s is told %v, %v", role, events, err)
		}
	}

	// One's own access takes force.
	own := g.marks(filepath.Join(g.dir, "people", "ada.pem"))
	revoke := func(kind, value string, force bool) string {
		return g.answer(1, g.ada, http.MethodPost, "/v1/access:revoke",
			fmt.Sprintf(`{"requestId":%q,"subject":{"kind":%q,"value":%q},"force":%v}`, rand.Text(), kind, value, force))
	}
	for kind, value := range map[string]string{
		"person": "ada", "serial": own.Serial, "fingerprint": g.marks(filepath.Join(g.dir, pki.AuthorityFile)).Fingerprints[0],
	} {
		if answer := revoke(kind, value, false); !strings.Contains(answer, "LOCKS_OUT_CALLER") {
			t.Errorf("by %s: %s", kind, answer)
		}
	}
	revoke("person", "ada", true)
	testkit.Eventually(t, "her streams end", func() bool { return bystanders.Load() == 0 })
}

func TestARevokedLeaderIsCutOffAndComesBack(t *testing.T) {
	t.Parallel()
	g := newGuardedGroup(t)
	a := g.leader()
	b, c := (a+1)%3, (a+2)%3
	subject := &quoratev1.AccessSubject{Kind: fsm.SubjectMember, Value: g.settings[a].Member}
	g.change(b, fsm.AccessRevoked, subject)
	testkit.Eventually(t, "it has no connection left, and no leader", func() bool {
		return g.members[a].node.Leader() == "" && !slices.ContainsFunc([]int{b, c}, func(i int) bool {
			return slices.ContainsFunc(g.members[i].revocations.tls.Peers(), func(p pki.Peer) bool { return p.Name == subject.GetValue() })
		})
	})
	g.change(b, fsm.AccessRevoked, &quoratev1.AccessSubject{Kind: fsm.SubjectPerson, Value: "eve"})
	if g.members[a].revocations.check(fsm.SubjectPerson, "eve", nil) != nil {
		t.Error("it still learns of changes")
	}
	serial := g.marks(g.settings[c].TLS.Cert).Serial
	testkit.Eventually(t, "a second member is not revoked", func() bool {
		_, err := quoratev1.NewAccessServiceClient(g.dial(b, g.ada)).RevokeAccess(t.Context(), &quoratev1.RevokeAccessRequest{
			RequestId: "quorum", Subject: &quoratev1.AccessSubject{Kind: fsm.SubjectSerial, Value: serial},
		})
		if err == nil {
			t.Fatal("the quorum is given away")
		}
		return status.Code(err) == codes.FailedPrecondition && strings.Contains(err.Error(), "1 of 3 voters")
	})

	// c is away while a is restored and made the leader. It comes back with a list that refuses a.
	testkit.Eventually(t, "c knows of eve", func() bool { return g.members[c].revocations.check(fsm.SubjectPerson, "eve", nil) != nil })
	file := revocationsFile(g.settings[c].DataDir)
	var before []byte
	testkit.Eventually(t, "c has saved its list", func() bool {
		before, _ = os.ReadFile(file)
		return bytes.Contains(before, []byte("eve"))
	})
	g.change(b, fsm.AccessRestored, subject)
	testkit.Eventually(t, "a has caught up", func() bool { return g.members[a].revocations.check(fsm.SubjectPerson, "eve", nil) != nil })
	stopMember(t, g.members[c])
	must(t, os.WriteFile(file, before, 0o600))
	testkit.Eventually(t, "a leads", func() bool {
		leader, _ := g.members[b].node.TransferLeadership(t.Context(), subject.GetValue())
		return leader == subject.GetValue()
	})
	g.members[c] = open(t, g.settings[c])
	testkit.Eventually(t, "c is ready", func() bool { return g.members[c].node.Ready() == nil })
}

func TestRevocationsHoldAfterARestartWithoutQuorum(t *testing.T) {
	t.Parallel()
	g := newGuardedGroup(t)
	eve, _ := g.issue(pki.IssueRequest{Person: "eve", Role: pki.RoleViewer})
	g.change(0, fsm.AccessRevoked, &quoratev1.AccessSubject{Kind: fsm.SubjectPerson, Value: "eve"})
	g.told(eve, codes.Unauthenticated, "401", "is revoked")
	for _, m := range g.members {
		stopMember(t, m)
	}
	if g.members[0] = open(t, g.settings[0]); g.members[0].node.Local().State.Revocations().Revision() != 0 {
		t.Fatal("the state has the revocation, so that the test shows nothing")
	}
	if answer := g.answer(0, eve, http.MethodGet, "/healthz", ""); strings.HasPrefix(answer, "200") {
		t.Errorf("she is let in: %s", answer)
	}
	if answer := g.answer(0, g.ada, http.MethodGet, "/healthz", ""); !strings.HasPrefix(answer, "200") {
		t.Errorf("nobody is let in: %s", answer)
	}
}

func TestFormerCertificatesOfMembersAreRevokedUnderLoad(t *testing.T) {
	t.Parallel()
	g := newGuardedGroup(t, "raft.heartbeatTimeout=2s") // A busy machine shall set off no election.
	term := g.members[0].node.Local().State.Term()
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	var calls [3]atomic.Int64
	for i := range g.members {
		service := quoratev1.NewAccessServiceClient(g.dial(i, g.ada))
		load.Go(func() {
			for subject := (&quoratev1.AccessSubject{Kind: fsm.SubjectPerson, Value: fmt.Sprint("p", i)}); ctx.Err() == nil; calls[i].Add(1) {
				_, revoking := service.RevokeAccess(t.Context(), &quoratev1.RevokeAccessRequest{RequestId: rand.Text(), Subject: subject, Force: true})
				_, listing := service.ListRevocations(t.Context(), &quoratev1.ListRevocationsRequest{})
				if err := errors.Join(revoking, listing); err != nil {
					t.Errorf("at member %d: %v", i+1, err)
				}
			}
		})
	}
	goOn := func() {
		for i := range calls {
			from := calls[i].Load()
			testkit.Eventually(t, "calls go on", func() bool { return calls[i].Load() > from+5 })
		}
	}
	for i, s := range g.settings {
		goOn()
		former := g.marks(s.TLS.Cert)
		g.certify(s)
		serial := g.marks(s.TLS.Cert).Serial
		for _, m := range g.members {
			testkit.Eventually(t, "the new certificate is shown", func() bool {
				return slices.ContainsFunc(m.revocations.tls.Peers(), func(p pki.Peer) bool { return pki.MarksOf(p.Chain[0]).Serial == serial })
			})
		}
		goOn()
		g.change((i+1)%3, fsm.AccessRevoked, &quoratev1.AccessSubject{Kind: fsm.SubjectSerial, Value: former.Serial})
	}
	goOn()
	if now := g.members[0].node.Local().State.Term(); now != term {
		t.Errorf("the term went from %d to %d", term, now)
	}
}
