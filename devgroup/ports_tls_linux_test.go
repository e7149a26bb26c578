package devgroup

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// siteCaller is somebody with a certificate of the site. His rank is that of pki's roles.
type siteCaller struct {
	*pki.Credentials
	rank pki.Role
}

// callers issues a certificate of each kind, the viewer's first.
func (s *securedSite) callers(t testing.TB, prefix string) (all []siteCaller) {
	for _, role := range []pki.Role{pki.RoleViewer, pki.RoleOperator, pki.RoleAdministrator, pki.RoleProxy} {
		all = append(all, siteCaller{s.issue(t, pki.IssueRequest{Person: prefix + role.String(), Role: role}), role})
	}
	return append(all,
		siteCaller{s.issue(t, pki.IssueRequest{Adapter: prefix + "adapter"}), pki.RoleNone},
		siteCaller{s.issue(t, pki.IssueRequest{Member: prefix + "member", Hosts: []string{"localhost"}}), pki.RoleViewer})
}

// answers waits until a call gets a code. Unavailable may come before it, from a group that elects.
func answers(t testing.TB, what string, want codes.Code, call func(context.Context) error) {
	t.Helper()
	succeeds(t, fmt.Sprint(what, " gets ", want), func(ctx context.Context) error {
		err := call(ctx)
		if status.Code(err) == want {
			return nil
		} else if err == nil {
			t.Fatalf("%s is served, want %v", what, want)
		}
		return err
	})
}

func listLeases(conn *grpc.ClientConn) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := quoratev1.NewLeaseServiceClient(conn).ListLeases(ctx, &quoratev1.ListLeasesRequest{})
		return err
	}
}

func listRevocations(conn *grpc.ClientConn) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := quoratev1.NewAccessServiceClient(conn).ListRevocations(ctx, &quoratev1.ListRevocationsRequest{})
		return err
	}
}

// ends waits until a function that reads without end returns.
func ends(t testing.TB, what string, read func()) {
	t.Helper()
	ended := make(chan struct{})
	go func() { read(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(testkit.Patience):
		t.Fatalf("%s goes on", what)
	}
}

func (s *securedSite) checkGRPC(r *portRow) {
	s.need(r)
	all := s.callers(r, "grpc-")
	r.says(whoConnects, "people, proxies, adapters, members")
	r.says(whatHeCanDo, "what his [role](#roles) permits")
	allowed := map[bool]codes.Code{true: codes.OK, false: codes.PermissionDenied}
	for _, who := range all {
		conn, name := s.dial(r, who.ClientTLS()), who.Identity().Name
		answers(r, name+", who reads", allowed[who.rank >= pki.RoleViewer], listLeases(conn))
		answers(r, name+", who administers", allowed[who.rank == pki.RoleAdministrator], listRevocations(conn))
	}
	r.says(whatIsAsked, "a certificate of the site, TLS 1.3")
	for name, config := range s.outsiders(r, all[0].Credentials, pki.IssueRequest{Person: "eve", Role: pki.RoleAdministrator}) {
		answers(r, name, codes.Unavailable, listLeases(s.dial(r, config)))
	}

	r.says(whenItEnds, "his streams end, his calls get UNAUTHENTICATED")
	conn := s.dial(r, all[0].ClientTLS())
	watch, err := quoratev1.NewEventServiceClient(conn).WatchEvents(r.Context(), &quoratev1.WatchEventsRequest{FromRevision: 1})
	noError(r, err)
	_, err = watch.Recv()
	noError(r, err)
	revoke(r, s.ada, "person", all[0].Identity().Name)
	ends(r, "the watch", func() {
		for err == nil {
			_, err = watch.Recv()
		}
	})
	answers(r, "the revoked viewer", codes.Unauthenticated, listLeases(conn))
}

// get asks m1 over a connection of its own.
func (s *securedSite) get(ctx context.Context, config *tls.Config, path string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+siteM1+siteHTTP+path, nil)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, _, to string) (net.Conn, error) { return s.desk.Dial(ctx, to) }
	return (&http.Transport{TLSClientConfig: config, DialContext: dial, DisableKeepAlives: true}).RoundTrip(request)
}

func (s *securedSite) gets(t testing.TB, who siteCaller, path string, want int) {
	t.Helper()
	succeeds(t, fmt.Sprint(who.Identity().Name, " gets ", want, " for ", path), func(ctx context.Context) error {
		response, err := s.get(ctx, who.ClientTLS(), path)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode == want {
			return nil
		} else if response.StatusCode < http.StatusInternalServerError {
			t.Errorf("%s gets %s for %s, want %d", who.Identity().Name, response.Status, path, want)
			return nil
		}
		return errors.New(response.Status)
	})
}

func (s *securedSite) checkHTTP(r *portRow) {
	s.need(r)
	all := s.callers(r, "http-")
	r.says(whoConnects, "the same")
	r.says(whatHeCanDo, "the same by REST and the page; `/healthz`, `/readyz` and `/openapi.json` take no role")
	allowed := map[bool]int{true: http.StatusOK, false: http.StatusForbidden}
	for _, who := range all {
		for _, path := range []string{"/healthz", "/readyz", "/openapi.json"} {
			s.gets(r, who, path, http.StatusOK)
		}
		for _, path := range []string{"/v1/leases", "/metrics", "/ui/"} {
			s.gets(r, who, path, allowed[who.rank >= pki.RoleViewer])
		}
		s.gets(r, who, "/v1/revocations", allowed[who.rank == pki.RoleAdministrator])
	}
	r.says(whatIsAsked, "the same, for `/healthz` too")
	for name, config := range s.outsiders(r, all[0].Credentials, pki.IssueRequest{Person: "eve", Role: pki.RoleAdministrator}) {
		if response, err := s.get(r.Context(), config, "/healthz"); err == nil {
			response.Body.Close()
			r.Errorf("%s: %s", name, response.Status)
		}
	}

	r.says(whenItEnds, "his streams end, his requests get 401")
	response, err := s.get(r.Context(), all[0].ClientTLS(), "/v1/events?fromRevision=1")
	if err != nil || response.StatusCode != http.StatusOK {
		r.Fatal(response, err)
	}
	defer response.Body.Close()
	revoke(r, s.ada, "person", all[0].Identity().Name)
	ends(r, "the watch", func() { _, _ = io.Copy(io.Discard, response.Body) })
	s.gets(r, all[0], "/v1/leases", http.StatusUnauthorized)
}

// isServedAsMember asks the raft port for the connection by which members watch each other live.
func isServedAsMember(conn net.Conn) bool {
	_ = conn.SetDeadline(time.Now().Add(testkit.Patience))
	defer conn.SetDeadline(time.Time{})
	if _, err := conn.Write([]byte{'L'}); err != nil {
		return false
	}
	answer := make([]byte, 1)
	_, err := conn.Read(answer)
	return err == nil
}

func (s *securedSite) checkRaft(r *portRow) {
	s.need(r)
	connect := func(config *tls.Config) net.Conn {
		conn, err := s.desk.Dial(r.Context(), siteM1+siteRaft)
		noError(r, err)
		r.Cleanup(func() { conn.Close() })
		config.ServerName = siteM1
		return tls.Client(conn, config)
	}
	all := s.callers(r, "raft-")
	member := all[len(all)-1]
	r.says(whoConnects, "members")
	r.says(whatIsAsked, "a member's certificate of the site, TLS 1.3")
	for _, who := range all {
		if served := isServedAsMember(connect(who.ClientTLS())); served != who.Identity().Member {
			r.Errorf("%s is served: %t", who.Identity().Name, served)
		}
	}
	for name, config := range s.outsiders(r, member.Credentials, pki.IssueRequest{Member: "m2", Hosts: []string{siteM2}}) {
		if isServedAsMember(connect(config)) {
			r.Errorf("%s is served", name)
		}
	}

	r.says(whatHeCanDo, "[take part in the group](members.md#who-may-call-as-a-member)")
	succeeds(r, "all members answer m1, and have its log", func(ctx context.Context) error {
		list, err := quoratev1.NewMemberServiceClient(s.ada).ListMembers(ctx, &quoratev1.ListMembersRequest{})
		for _, m := range list.GetMembers() {
			if !m.GetReachable() || m.GetAppliedRevision() < list.GetHeader().GetRevision() {
				return fmt.Errorf("%v", m)
			}
		}
		return err
	})

	r.says(whenItEnds, "his connections end, new ones are refused")
	open := connect(member.ClientTLS())
	if !isServedAsMember(open) {
		r.Fatal("the member is not served")
	}
	revoke(r, s.ada, "member", member.Identity().Name)
	ends(r, "his connection", func() { _, _ = io.Copy(io.Discard, open) })
	if isServedAsMember(connect(member.ClientTLS())) {
		r.Error("the revoked member is served")
	}
}

func (s *securedSite) checkFarewell(r *portRow) {
	s.need(r)
	var right *quoratev1.Serving
	servesM1 := func(ctx context.Context) error {
		list, err := quoratev1.NewServingServiceClient(s.ada).ListServing(ctx, &quoratev1.ListServingRequest{})
		for _, right = range list.GetServing() {
			if right.GetServer() == "m1" && s.holds(0) {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("%v", list))
	}
	succeeds(r, "m1 serves", servesM1)

	r.says(whoConnects, "anybody, at a set with sources or an address")
	r.says(whenItEnds, "he has none: other datagrams are ignored")
	var conn net.Conn
	noError(r, s.desk.Do(func() (err error) {
		conn, err = net.Dial("udp", siteM2+siteRaft)
		return err
	}))
	defer conn.Close()
	for _, datagram := range [][]byte{right.GetFarewellHash(), []byte(rand.Text()), {}} {
		_, err := conn.Write(datagram)
		noError(r, err)
	}
	// A closed port would refuse them, and an answer would be here by the time the group has been asked.
	before := right
	succeeds(r, "m1 serves", servesM1)
	noError(r, conn.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		r.Errorf("the port answers: %v", err)
	}
	if !bytes.Equal(before.GetFarewellHash(), right.GetFarewellHash()) {
		r.Errorf("the right went from %v to %v", before, right)
	}

	r.says(whatIsAsked, "a server's secret, which its guard sends when it has died")
	r.says(whatHeCanDo, "report that death, and the next server takes over")
	noError(r, s.members[0].Process.Kill())
	killed, secret := time.Now(), make([]byte, 256)
	noError(r, s.tap.SetReadDeadline(killed.Add(testkit.Patience)))
	n, _, err := s.tap.ReadFrom(secret)
	if hash := sha256.Sum256(secret[:n]); err != nil || !bytes.Equal(hash[:], right.GetFarewellHash()) || s.holds(0) {
		r.Errorf("the first datagram is not the secret of a server that has let its address go: %v", err)
	}
	testkit.Eventually(r, "another server has the address", func() bool { return s.holds(1) || s.holds(2) })
	r.Logf("the address moved after %v, under a lease of 5 s", time.Since(killed))
}
