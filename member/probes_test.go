package member

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"quorate/fsm"
	"quorate/opcua/certstore"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// probedPair is two members outside dev, with self-signed application certificates that the group
// trusts. The second has opcua.trustAll.
type probedPair struct {
	t       *testing.T
	all     []*Settings
	members []*Member

	mu  sync.Mutex
	log bytes.Buffer
}

func newProbedPair(t *testing.T) *probedPair {
	t.Helper()
	p, dir := &probedPair{t: t}, t.TempDir()
	must(t, pki.Init(dir, "test"))
	p.all = devSettings(t, 2, "redundancy.probeInterval=20ms", "redundancy.probeTimeout=30s")
	for i, s := range p.all {
		var err error
		s.TLS.CA = filepath.Join(dir, pki.AuthorityFile)
		s.TLS.Cert, s.TLS.Key, err = pki.Issue(dir, pki.IssueRequest{Member: s.Member, Hosts: []string{"127.0.0.1"}})
		must(t, err)
		s.Dev, s.OPCUA.AllowNone, s.OPCUA.AllowAnonymous, s.OPCUA.TrustAll = false, i == 1, i == 1, i == 1
		m, err := Open(s, "test", NewLogger(s, p))
		must(t, err)
		t.Cleanup(func() { stopMember(t, m) })
		p.members = append(p.members, m)
	}
	p.trust(p.all...)
	return p
}

func (p *probedPair) Write(line []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.Write(line)
}

func (p *probedPair) awaitLog(text string) {
	p.t.Helper()
	testkit.Eventually(p.t, "the log says "+text, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return strings.Contains(p.log.String(), text)
	})
}

func (p *probedPair) certificate(s *Settings) []byte {
	p.t.Helper()
	certificates, err := certstore.ReadCertificates(pki.ApplicationCertificateFile(OPCUADir(s.DataDir)))
	must(p.t, err)
	return certificates[0].Raw
}

func (p *probedPair) trust(all ...*Settings) {
	p.t.Helper()
	request := &quoratev1.ChangeTrustRequest{}
	for _, s := range all {
		request.PutItems = append(request.PutItems, &quoratev1.TrustItem{Store: fsm.StoreApplications, Kind: fsm.TrustKindTrusted, Der: p.certificate(s)})
	}
	changeTrust(p.t, p.members, request)
}

// publish makes m1 the Primary and m2, as change leaves it, its Backup. It returns the plan's notes.
func (p *probedPair) publish(change func(m2 *quoratev1.RedundantServer)) string {
	p.t.Helper()
	set := &quoratev1.RedundantSet{Id: "line-a", Mode: "WARM"}
	for i, s := range p.all {
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: s.Member, Role: []string{"Primary", "Backup"}[i], ApplicationUri: s.OPCUA.ApplicationURI,
			EndpointUrl: s.OPCUA.EndpointURL, HealthUrl: "https://" + s.HTTP.Address + "/healthz",
		})
	}
	change(set.GetServers()[1])
	topology := &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}}
	service := quoratev1.NewTopologyServiceClient(connectAs(p.t, p.members[0], pki.RoleOperator))
	var plan *quoratev1.PlanTopologyResponse
	testkit.Eventually(p.t, "the topology is planned", func() bool {
		var err error
		plan, err = service.PlanTopology(p.t.Context(), &quoratev1.PlanTopologyRequest{Topology: topology, Force: true})
		return err == nil
	})
	request := &quoratev1.PublishTopologyRequest{RequestId: rand.Text(), ExpectedGeneration: new(plan.GetNextGeneration() - 1), Topology: topology, Force: true}
	testkit.Eventually(p.t, "the topology is published", func() bool {
		_, err := service.PublishTopology(p.t.Context(), request)
		return err == nil
	})
	return strings.Join(plan.GetRollouts()[0].GetNotes(), "\n")
}

// await waits until a member has that level and its peer is unreachable for that reason, or was
// read if there is none. Level 2 fails the test.
func (p *probedPair) await(member int, level uint32, reason string) {
	p.t.Helper()
	testkit.Eventually(p.t, fmt.Sprintf("m%d is at %d, and says %q of its peer", member+1, level, reason), func() bool {
		status := p.members[member].manager.Load().Status()
		if status.GetServiceLevel() == 2 {
			p.t.Fatalf("m%d is at level 2: %q", member+1, status.GetReasons())
		}
		if status.GetServiceLevel() != level || len(status.GetPeers()) == 0 {
			return false
		}
		peer := status.GetPeers()[0]
		if reason == "" {
			return peer.GetReachable() && peer.GetLastSeenAge() != nil
		}
		return !peer.GetReachable() && strings.Contains(peer.GetLastError(), reason)
	})
}

func TestProbesBelieveOnlyTheDeclaredPeer(t *testing.T) {
	p := newProbedPair(t)
	// Both take anybody, also without security. The second calls itself as m2 does.
	stranger := devSettings(t, 1, "opcua.applicationUri=urn:somebody:else")[0]
	namesake := devSettings(t, 1, "opcua.applicationUri="+p.all[1].OPCUA.ApplicationURI)[0]
	openAll(t, stranger, namesake)

	p.publish(func(m2 *quoratev1.RedundantServer) { m2.EndpointUrl = stranger.OPCUA.EndpointURL })
	p.await(0, 230, "certificate is not trusted")
	p.awaitLog("certificate is not trusted")

	p.trust(stranger)
	p.await(0, 230, `is of "urn:somebody:else", and the topology declares "urn:quorate:test:m2"`)
	p.awaitLog("and the topology declares")

	p.publish(func(m2 *quoratev1.RedundantServer) { m2.EndpointUrl = namesake.OPCUA.EndpointURL })
	p.await(0, 230, certstore.Fingerprint(p.certificate(namesake))[:shownFingerprint])

	p.publish(func(*quoratev1.RedundantServer) {})
	p.await(0, 255, "")
	p.await(1, 100, "")

	// An open session outlives no trust, and opcua.trustAll is no trust in peers.
	changeTrust(t, p.members, &quoratev1.ChangeTrustRequest{RemoveItems: []*quoratev1.TrustItemName{{
		Store: fsm.StoreApplications, Fingerprint: certstore.Fingerprint(p.certificate(p.all[0])),
	}}})
	p.await(1, 80, "certificate is not trusted")
}

func TestHealthIsAskedOfThatMemberAlone(t *testing.T) {
	p := newProbedPair(t)
	var calls atomic.Int32
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
	defer other.Close()

	if notes := p.publish(func(m2 *quoratev1.RedundantServer) { m2.HealthUrl = "https://" + p.all[0].HTTP.Address + "/healthz" }); notes != "" {
		t.Errorf("the plan notes %q", notes)
	}
	p.await(0, 230, `the peer is member "m1", not "m2"`)

	notes := p.publish(func(m2 *quoratev1.RedundantServer) { m2.HealthUrl = other.URL + "/valve/open" })
	if !strings.Contains(notes, "health URL of m2 will not be called") || !strings.Contains(notes, "redundancy.allowedUrls") {
		t.Errorf("the plan notes %q", notes)
	}
	p.await(0, 255, "")
	p.awaitLog("health URL is not called")
	if calls.Load() != 0 {
		t.Errorf("%d calls of a URL that nobody has allowed", calls.Load())
	}
}
