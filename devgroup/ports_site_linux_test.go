package devgroup

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/gateway/testbed/lan"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// The network is the site's own, so its addresses and ports are always free.
const (
	siteNet                               = "192.0.2."
	siteM1, siteM2, siteShared            = siteNet + "1", siteNet + "2", siteNet + "50"
	siteGRPC, siteHTTP, siteRaft, siteOPC = ":17101", ":17201", ":17301", ":14840"
)

// securedSite is three members with certificates, each on a host of its own, in a set with an address.
type securedSite struct {
	t       *testing.T // of all rows
	dir     string
	hosts   []*lan.Host
	members []*exec.Cmd
	desk    *lan.Host
	ada     *grpc.ClientConn // an administrator at m1
	// tap has the UDP port of m3 in its place, to see what the others' guards send.
	tap net.PacketConn
	up  bool
}

// need starts the site for the first row that wants it.
func (s *securedSite) need(row *portRow) {
	lan.Need(row)
	if s.dir != "" {
		if !s.up {
			row.Fatal("the site has not started")
		}
		return
	}
	s.dir = s.t.TempDir()
	network, err := lan.New()
	noError(row, err)
	s.t.Cleanup(network.Close)
	s.desk, err = network.Add(siteNet + "100/24")
	noError(row, err)
	s.quorate(row, "pki", "init", "--site", "demo")
	for i := 1; i <= 3; i++ {
		host, err := network.Add(fmt.Sprint(siteNet, i, "/24"))
		noError(row, err)
		s.hosts = append(s.hosts, host)
		s.serve(row, host, fmt.Sprint("m", i), fmt.Sprint(siteNet, i))
	}
	noError(row, s.hosts[2].Do(func() (err error) {
		s.tap, err = net.ListenPacket("udp", siteNet+"3"+siteRaft)
		return err
	}))
	s.t.Cleanup(func() { s.tap.Close() })
	s.ada = s.dial(row, s.issue(row, pki.IssueRequest{Person: "ada", Role: pki.RoleAdministrator}).ClientTLS())
	s.publish(row)
	s.up = true
}

func (s *securedSite) quorate(t testing.TB, arguments ...string) {
	binary, err := Built()
	noError(t, err)
	cmd := exec.CommandContext(t.Context(), binary, arguments...)
	cmd.Dir = s.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", arguments, err, out)
	}
}

func (s *securedSite) serve(t testing.TB, host *lan.Host, id, ip string) {
	s.quorate(t, "pki", "issue", "--member", id, "--host", ip, "--host", siteShared)
	type object = map[string]any
	var bootstrap []object
	for i := 1; i <= 3; i++ {
		bootstrap = append(bootstrap, object{"member": fmt.Sprint("m", i), "raft": fmt.Sprint(siteNet, i, siteRaft)})
	}
	file := func(name string) string { return filepath.Join(s.dir, "pki", name) }
	config, err := json.Marshal(object{
		"member": id, "site": "demo", "dataDir": filepath.Join(s.dir, id), "bootstrap": bootstrap, "redundancy": object{"recoverDwell": "1s"},
		"raft": object{"address": ip + siteRaft, "heartbeatTimeout": "1s"}, "grpc": object{"address": ip + siteGRPC}, "http": object{"address": ip + siteHTTP},
		"tls":   object{"ca": file("ca.pem"), "cert": file("members/" + id + ".pem"), "key": file("members/" + id + ".key")},
		"opcua": object{"address": ip + siteOPC, "ca": file("opcua-ca.pem"), "cert": file("applications/" + id + ".pem"), "key": file("applications/" + id + ".key")},
	})
	noError(t, err)
	noError(t, os.WriteFile(filepath.Join(s.dir, id+".yaml"), config, 0o600))
	binary, err := Built()
	noError(t, err)
	cmd, log := host.Command(s.t.Context(), binary, "serve", "--config", filepath.Join(s.dir, id+".yaml")), &Output{}
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	noError(t, onLastingThread(s.t, cmd.Start))
	s.members = append(s.members, cmd)
	s.t.Cleanup(func() {
		if _ = cmd.Wait(); s.t.Failed() { // It was killed.
			s.t.Logf("%s said:\n%s", id, log)
		}
	})
}

// onLastingThread starts processes. They get their Pdeathsig when the thread that has started them
// ends, as any does that lan.Host.Do gets hold of.
func onLastingThread(t *testing.T, start func() error) error {
	started, over := make(chan error), make(chan struct{})
	t.Cleanup(func() { close(over) })
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- start()
		<-over
	}()
	return <-started
}

func (s *securedSite) publish(t testing.TB) {
	set := &quoratev1.RedundantSet{
		Id: "line", Mode: "HOT", Policies: &quoratev1.RedundancyPolicies{MaxServers: 3, StandIn: 210, LeaseTime: durationpb.New(5 * time.Second)},
		Address: &quoratev1.SetAddress{Ip: siteShared + "/24", Interface: lan.Interface},
	}
	for i, role := range []string{"Primary", "Backup", "Backup"} {
		id, ip := fmt.Sprint("m", i+1), fmt.Sprint(siteNet, i+1)
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: id, Role: role, ApplicationUri: pki.ApplicationURI("demo", id), EndpointUrl: "opc.tcp://" + ip + siteOPC, HealthUrl: "https://" + ip + siteHTTP + "/healthz",
		})
	}
	topologies := quoratev1.NewTopologyServiceClient(s.ada)
	succeeds(t, "the topology is published", func(ctx context.Context) error {
		if got, _ := topologies.ListGenerations(ctx, &quoratev1.ListGenerationsRequest{}); len(got.GetGenerations()) > 0 {
			return nil
		}
		_, err := topologies.PublishTopology(ctx, &quoratev1.PublishTopologyRequest{
			RequestId: rand.Text(), ExpectedGeneration: new(uint64), Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}},
		})
		return err
	})
}

// holds says whether a member, counted from 0, has the set's address.
func (s *securedSite) holds(member int) bool {
	has, _ := s.hosts[member].Has(netip.MustParseAddr(siteShared))
	return has
}

func (s *securedSite) issue(t testing.TB, request pki.IssueRequest) *pki.Credentials {
	return issueFrom(t, filepath.Join(s.dir, "pki"), request)
}

func issueFrom(t testing.TB, dir string, request pki.IssueRequest) *pki.Credentials {
	cert, key, err := pki.Issue(dir, request)
	noError(t, err)
	loaded, err := pki.Load(cert, key, filepath.Join(dir, pki.AuthorityFile))
	noError(t, err)
	return loaded
}

// outsiders returns ways of TLS that no port takes. Each believes any server, so that a failure is
// the server's refusal.
func (s *securedSite) outsiders(t testing.TB, good *pki.Credentials, like pki.IssueRequest) map[string]*tls.Config {
	dir := filepath.Join(t.TempDir(), "pki")
	noError(t, pki.Init(dir, "demo"))
	none, foreign, old := good.ClientTLS(), issueFrom(t, dir, like).ClientTLS(), good.ClientTLS()
	none.GetClientCertificate, none.Certificates = nil, nil
	old.MinVersion, old.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	all := map[string]*tls.Config{"no certificate": none, "another authority": foreign, "TLS 1.2": old}
	for _, config := range all {
		config.InsecureSkipVerify, config.VerifyConnection = true, nil
	}
	return all
}

// dial returns a connection to the gRPC port of m1.
func (s *securedSite) dial(t testing.TB, config *tls.Config) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+siteM1+siteGRPC, grpc.WithContextDialer(s.desk.Dial), grpc.WithTransportCredentials(credentials.NewTLS(config)))
	noError(t, err)
	s.t.Cleanup(func() { conn.Close() })
	return conn
}

func revoke(t testing.TB, administrator *grpc.ClientConn, kind, value string) {
	request := &quoratev1.RevokeAccessRequest{RequestId: rand.Text(), Subject: &quoratev1.AccessSubject{Kind: kind, Value: value}, Force: true}
	succeeds(t, value+" is revoked", func(ctx context.Context) error {
		_, err := quoratev1.NewAccessServiceClient(administrator).RevokeAccess(ctx, request)
		return err
	})
}

// succeeds tries until there is no error: a busy machine may have an election at any time.
func succeeds(t testing.TB, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Patience) // So that the last error is not its end.
	defer cancel()
	var err error
	if !testkit.Within(testkit.Patience, func() bool { err = try(ctx); return err == nil }) {
		t.Fatalf("waited in vain until %s: %v", what, err)
	}
}
