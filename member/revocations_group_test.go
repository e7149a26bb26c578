package member

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"html"
	"io"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// guardedGroup is three members with certificates, and their administrator.
type guardedGroup struct {
	t        *testing.T
	dir      string
	settings []*Settings
	members  []*Member
	ada      *pki.Credentials
}

func newGuardedGroup(t *testing.T, set ...string) *guardedGroup {
	t.Helper()
	g := &guardedGroup{t: t, dir: t.TempDir()}
	must(t, pki.Init(g.dir, "test"))
	g.settings = devSettings(t, 3, append(set, "dev=false", "tls.crl="+g.writeCRL(), "tls.ca="+filepath.Join(g.dir, pki.AuthorityFile), "tls.cert=below", "tls.key=below")...)
	for _, s := range g.settings {
		g.certify(s)
	}
	g.members = openAll(t, g.settings...)
	t.Cleanup(func() { // Together, since each tells its OPC UA clients for a second.
		var stopping sync.WaitGroup
		for _, m := range g.members {
			stopping.Go(func() { stopMember(t, m) })
		}
		stopping.Wait()
	})
	for _, m := range g.members {
		testkit.Eventually(t, "the group takes revocations", func() bool {
			state := m.node.Local().State
			return m.node.Ready() == nil && !state.Unannounced() && state.CommandVersion() >= fsm.AccessVersion
		})
	}
	g.ada, _ = g.issue(pki.IssueRequest{Person: "ada", Role: pki.RoleAdministrator})
	return g
}

// writeCRL has the authority list serials, and returns the file.
func (g *guardedGroup) writeCRL(serials ...string) string {
	authority, err := tls.LoadX509KeyPair(filepath.Join(g.dir, pki.AuthorityFile), filepath.Join(g.dir, "ca.key"))
	must(g.t, err)
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
	for _, serial := range serials {
		number, _ := new(big.Int).SetString(serial, 16)
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: number, RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, authority.Leaf, authority.PrivateKey.(crypto.Signer))
	must(g.t, err)
	file := filepath.Join(g.dir, "site.crl")
	must(g.t, os.WriteFile(file, der, 0o600))
	return file
}

// certify gives a member a new certificate, in the files of the one before.
func (g *guardedGroup) certify(s *Settings) {
	_, _ = os.Remove(s.TLS.Cert), os.Remove(s.TLS.Key)
	var err error
	s.TLS.Cert, s.TLS.Key, err = pki.Issue(g.dir, pki.IssueRequest{Member: s.Member, Hosts: []string{"127.0.0.1"}})
	must(g.t, err)
}

func (g *guardedGroup) issue(request pki.IssueRequest) (*pki.Credentials, pki.Marks) {
	certFile, keyFile, err := pki.Issue(g.dir, request)
	must(g.t, err)
	loaded, err := pki.Load(certFile, keyFile, filepath.Join(g.dir, pki.AuthorityFile))
	must(g.t, err)
	return loaded, g.marks(certFile)
}

func (g *guardedGroup) marks(file string) pki.Marks {
	marks, err := pki.ReadMarks(file)
	must(g.t, err)
	return marks
}

func (g *guardedGroup) dial(member int, who *pki.Credentials) *grpc.ClientConn {
	conn, err := grpc.NewClient(g.settings[member].GRPC.Address, grpc.WithTransportCredentials(credentials.NewTLS(who.ClientTLS())))
	must(g.t, err)
	g.t.Cleanup(func() { conn.Close() })
	return conn
}

// request goes over a connection of its own: by HTTP/1 to the first member, by HTTP/2 to the others.
func (g *guardedGroup) request(member int, who *pki.Credentials, method, path, body string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(g.t.Context(), method, "https://"+g.settings[member].HTTP.Address+path, strings.NewReader(body))
	must(g.t, err)
	transport := &http.Transport{TLSClientConfig: who.ClientTLS(), ForceAttemptHTTP2: member > 0, DisableKeepAlives: true}
	return transport.RoundTrip(request)
}

// answer returns the status and body, or the error.
func (g *guardedGroup) answer(member int, who *pki.Credentials, method, path, body string) string {
	response, err := g.request(member, who, method, path, body)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return fmt.Sprint(response.StatusCode, " ", string(text))
}

// change revokes or restores at a member, through elections.
func (g *guardedGroup) change(member int, change string, subject *quoratev1.AccessSubject) {
	g.t.Helper()
	service, id := quoratev1.NewAccessServiceClient(g.dial(member, g.ada)), rand.Text()
	var err error
	testkit.Eventually(g.t, "the change is answered", func() bool {
		if change == fsm.AccessRevoked {
			_, err = service.RevokeAccess(g.t.Context(), &quoratev1.RevokeAccessRequest{RequestId: id, Subject: subject, Reason: "a secret"})
		} else {
			_, err = service.RestoreAccess(g.t.Context(), &quoratev1.RestoreAccessRequest{RequestId: id, Subject: subject})
		}
		// Else it is asked again: a busy member may not answer in time, and count as lost.
		return err == nil || status.Code(err) == codes.InvalidArgument || status.Code(err) == codes.NotFound
	})
	must(g.t, err)
}

func (g *guardedGroup) leader() (leader int) {
	testkit.Eventually(g.t, "a member leads", func() bool {
		leader = slices.IndexFunc(g.members, func(m *Member) bool { return !m.Stopping() && m.node.Leader() == m.node.ID() })
		return leader >= 0
	})
	return leader
}

// openStreams opens a watch by gRPC, one by REST and the page's, and counts them until they end.
func (g *guardedGroup) openStreams(member int, who *pki.Credentials, open *atomic.Int64) {
	t := g.t
	watch, err := quoratev1.NewEventServiceClient(g.dial(member, who)).WatchEvents(t.Context(), &quoratev1.WatchEventsRequest{FromRevision: 1})
	must(t, err)
	_, err = watch.Recv()
	must(t, err)
	open.Add(3)
	go func() {
		for err == nil {
			_, err = watch.Recv()
		}
		open.Add(-1)
	}()
	live := regexp.MustCompile(`/ui/live/[^"]*`).FindString(g.answer(member, who, http.MethodGet, "/ui/", ""))
	for _, path := range []string{"/v1/events?fromRevision=1", html.UnescapeString(live)} {
		response, err := g.request(member, who, http.MethodGet, path, "")
		if err != nil || response.StatusCode != http.StatusOK {
			t.Fatalf("%s: %v, %v", path, response, err)
		}
		go func() {
			_, _ = io.Copy(io.Discard, response.Body)
			response.Body.Close()
			open.Add(-1)
		}()
	}
}

// told waits until new connections to both ports of each member get an answer.
func (g *guardedGroup) told(who *pki.Credentials, code codes.Code, httpStatus, words string) {
	g.t.Helper()
	for i := range g.members {
		service := quoratev1.NewLeaseServiceClient(g.dial(i, who))
		testkit.Eventually(g.t, fmt.Sprintf("gRPC answers %v %s", code, words), func() bool {
			_, err := service.ListLeases(g.t.Context(), &quoratev1.ListLeasesRequest{})
			return status.Code(err) == code && strings.Contains(status.Convert(err).Message(), words)
		})
		for _, path := range []string{"/v1/leases", "/ui/", "/metrics", "/readyz"} {
			testkit.Eventually(g.t, path+" answers "+httpStatus+" "+words, func() bool {
				answer := g.answer(i, who, http.MethodGet, path, "")
				return strings.HasPrefix(answer, httpStatus) && strings.Contains(answer, words) && !strings.Contains(answer, "a secret")
			})
		}
	}
}
