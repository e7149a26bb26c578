package blind

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/clock"
	"quorate/gateway/testbed"
	"quorate/gateway/testbed/lan"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// The network is the site's own, so its addresses and ports are always free.
const (
	subnet                                  = "10.77.0."
	grpcPort, httpPort, raftPort, opcuaPort = ":17101", ":17201", ":17301", ":14840"
	site                                    = "blind"
	sourcePort                              = 14850
	user, password                          = "scada", "a password for tests"
	// stepLimit bounds each wait.
	stepLimit = time.Minute
)

var shared = netip.MustParseAddr(subnet + "50")

// Options say what to set up. Binary and Dir are required.
type Options struct {
	// Binary is the quorate command.
	Binary string
	// Dir is an empty folder for data, and for the logs NAME.log.
	Dir string
	// Tags (1,000 if 0) count up each Interval (100 ms if 0), which is the publishing interval too.
	Tags     int
	Interval time.Duration
}

type member struct {
	id, ip string
	host   *lan.Host
	cmd    *exec.Cmd
}

// Site is a running plant.
type Site struct {
	o       Options
	life    context.Context
	end     context.CancelFunc
	lan     *lan.LAN
	members []*member
	desk    *lan.Host // of the clients, and of who operates the group
	source  *testbed.Source
	clients []*client
	group   *grpc.ClientConn // to m3, to which nothing happens
	watch   *watch
	changes int
}

// Open returns a site whose clients get values from the Primary.
func Open(ctx context.Context, o Options) (*Site, error) {
	o.Tags, o.Interval = cmp.Or(o.Tags, 1000), cmp.Or(o.Interval, 100*time.Millisecond)
	network, err := lan.New()
	if err != nil {
		return nil, err
	}
	s := &Site{o: o, lan: network}
	s.life, s.end = context.WithCancel(context.WithoutCancel(ctx))
	for _, step := range []func(context.Context) error{s.makeAuthority, s.startMembers, s.startSource, s.publish, s.startClients, s.settle} {
		if err := step(ctx); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// Close ends all.
func (s *Site) Close() {
	s.end()
	if s.watch != nil {
		s.watch.stop()
	}
	if s.group != nil {
		_ = s.group.Close()
	}
	if s.source != nil {
		s.source.Stop()
	}
	for _, c := range s.clients {
		_, _ = c.cmd.Wait(), c.out.Close() // It was killed.
	}
	for _, m := range s.members {
		if m.cmd != nil {
			_ = m.cmd.Wait()
		}
	}
	s.lan.Close()
}

// start starts a process that adds to a log, and doesn't outlive this one.
func (s *Site) start(cmd *exec.Cmd, name string) error {
	log, err := os.OpenFile(filepath.Join(s.o.Dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	// That signal comes when the thread that has started it ends, as those of lan.Host.Do do.
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		<-s.life.Done()
	}()
	return <-started
}

func (s *Site) serve(m *member) error {
	m.cmd = m.host.Command(s.life, s.o.Binary, "serve", "--config", filepath.Join(s.o.Dir, m.id+".yaml"))
	return s.start(m.cmd, m.id)
}

// pkiFile is the path of a file of the site's authority.
func (s *Site) pkiFile(name string) string { return filepath.Join(s.o.Dir, "pki", name) }

// pki runs `quorate pki` for the site's authority.
func (s *Site) pki(ctx context.Context, arguments ...string) error {
	if out, err := exec.CommandContext(ctx, s.o.Binary, slices.Concat([]string{"pki"}, arguments, []string{"--dir", s.pkiFile("")})...).CombinedOutput(); err != nil {
		return fmt.Errorf("pki %v: %w: %s", arguments, err, out)
	}
	return nil
}

func (s *Site) makeAuthority(ctx context.Context) error {
	if err := s.pki(ctx, "init", "--site", site); err != nil {
		return err
	}
	return s.pki(ctx, "issue", "--person", "ada", "--role", "administrator")
}

func (s *Site) startMembers(ctx context.Context) (err error) {
	var bootstrap []map[string]string
	for i := 1; i <= 3; i++ {
		m := &member{id: fmt.Sprint("m", i), ip: fmt.Sprint(subnet, i)}
		if m.host, err = s.lan.Add(m.ip + "/24"); err != nil {
			return err
		}
		s.members = append(s.members, m)
		bootstrap = append(bootstrap, map[string]string{"member": m.id, "raft": m.ip + raftPort})
	}
	for _, m := range s.members {
		if err := s.pki(ctx, "issue", "--member", m.id, "--host", m.ip, "--host", shared.String()); err != nil {
			return err
		}
		data := filepath.Join(s.o.Dir, m.id)
		config, err := json.Marshal(map[string]any{
			"member": m.id, "site": site, "dataDir": data, "bootstrap": bootstrap,
			"raft": map[string]any{"address": m.ip + raftPort}, "grpc": map[string]any{"address": m.ip + grpcPort},
			"http": map[string]any{"address": m.ip + httpPort},
			"tls":  map[string]any{"ca": s.pkiFile("ca.pem"), "cert": s.pkiFile("members/" + m.id + ".pem"), "key": s.pkiFile("members/" + m.id + ".key")},
			"opcua": map[string]any{
				"address": m.ip + opcuaPort, "ca": s.pkiFile("opcua-ca.pem"),
				"cert": s.pkiFile("applications/" + m.id + ".pem"), "key": s.pkiFile("applications/" + m.id + ".key"),
				"allowNone": true, // As node-opcua connects unless it is told otherwise.
			},
			// How long the Primary takes to come back is not what is measured.
			"redundancy": map[string]any{"recoverDwell": "1s"},
		})
		if err = errors.Join(err, os.WriteFile(filepath.Join(s.o.Dir, m.id+".yaml"), config, 0o600), os.Mkdir(data, 0o700)); err != nil {
			return err
		}
		add := m.host.Command(ctx, s.o.Binary, "pki", "user", "add", user, "--data-dir", data, "--role", "operator", "--password-file", "-")
		add.Stdin = strings.NewReader(password)
		if out, err := add.CombinedOutput(); err != nil {
			return fmt.Errorf("add the user: %w: %s", err, out)
		}
		if err := s.serve(m); err != nil {
			return err
		}
	}
	return nil
}

func (s *Site) startSource(context.Context) error {
	host, err := s.lan.Add(subnet + "10/24")
	data := filepath.Join(s.o.Dir, "source")
	if err = errors.Join(err, os.Mkdir(data, 0o700)); err != nil {
		return err
	}
	s.source, err = testbed.Start(s.life, testbed.Options{
		Host: subnet + "10", Port: sourcePort, Data: data, Counters: s.o.Tags, Interval: s.o.Interval, Prefix: host.Prefix(),
	})
	return err
}

func (s *Site) publish(ctx context.Context) (err error) {
	if s.desk, err = s.lan.Add(subnet + "100/24"); err != nil {
		return err
	}
	ada, err := pki.Load(s.pkiFile("people/ada.pem"), s.pkiFile("people/ada.key"), s.pkiFile("ca.pem"))
	if err != nil {
		return err
	}
	s.group, err = grpc.NewClient("passthrough:///"+s.members[2].ip+grpcPort,
		grpc.WithContextDialer(s.desk.Dial), grpc.WithTransportCredentials(credentials.NewTLS(ada.ClientTLS())))
	if err != nil {
		return err
	}
	if s.watch, err = startWatch(s.desk, s.members[0].host, s.members[1].host); err != nil {
		return err
	}
	set := &quoratev1.RedundantSet{
		Id: "line", Mode: "HOT", Policies: &quoratev1.RedundancyPolicies{StandIn: 210},
		// A source that has to wait for a processor is not lost.
		Sources: []*quoratev1.Source{{Id: "plc", Urls: []string{s.source.URL}, Policy: "None", Timeout: durationpb.New(20 * time.Second)}},
		Address: &quoratev1.SetAddress{Ip: shared.String() + "/24", Interface: lan.Interface},
	}
	for i, role := range []string{"Primary", "Backup"} {
		m := s.members[i]
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: m.id, Role: role, ApplicationUri: pki.ApplicationURI(site, m.id),
			EndpointUrl: "opc.tcp://" + m.ip + opcuaPort, HealthUrl: "https://" + m.ip + httpPort + "/healthz",
		})
	}
	// It is refused until all members have said what they can do.
	return await(ctx, "the topology is published", func(ctx context.Context) error {
		_, err := quoratev1.NewTopologyServiceClient(s.group).PublishTopology(ctx, &quoratev1.PublishTopologyRequest{
			RequestId: s.requestID(), ExpectedGeneration: new(uint64), Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}},
		})
		if err != nil {
			if got, _ := quoratev1.NewTopologyServiceClient(s.group).ListGenerations(ctx, &quoratev1.ListGenerationsRequest{}); len(got.GetGenerations()) > 0 {
				return nil // Only the answer was lost.
			}
		}
		return err
	})
}

func (s *Site) requestID() string {
	s.changes++
	return fmt.Sprint("blind-", s.changes)
}

func (s *Site) startClients(ctx context.Context) error {
	if err := await(ctx, "the set is ready", s.ready); err != nil {
		return err
	}
	return errors.Join(s.startClient(Default), s.startClient(AtOnce))
}

// ready says why the Primary doesn't have the address, or the Backup could not take it.
func (s *Site) ready(ctx context.Context) error {
	if has, err := s.members[0].host.Has(shared); !has {
		return errors.Join(errors.New("the Primary has no address"), err)
	}
	list, err := quoratev1.NewMemberServiceClient(s.group).ListMembers(ctx, &quoratev1.ListMembersRequest{})
	if err != nil {
		return err
	}
	for _, id := range []string{"m1", "m2"} {
		if !slices.ContainsFunc(list.GetMembers(), func(m *quoratev1.Member) bool {
			return m.GetId() == id && strings.HasPrefix(m.GetBand(), "Authoritative")
		}) {
			return fmt.Errorf("%s is not authoritative: %v", id, list.GetMembers())
		}
	}
	return nil
}

// settle waits until the set is ready, and all tags have counted twice at each client since.
func (s *Site) settle(ctx context.Context) error {
	if err := await(ctx, "the set is ready", s.ready); err != nil {
		return err
	}
	return s.flow(ctx)
}

// flow waits until all tags count at each client, over a connection that is not about to be replaced.
func (s *Site) flow(ctx context.Context) error {
	for kind, c := range s.clients {
		seen := map[int]bool{}
		if err := await(ctx, fmt.Sprintf("the %s client's tags count", Client(kind)), func(ctx context.Context) error {
			p, err := c.ask(ctx)
			if seen[p.Lowest] = true; err == nil && len(seen) <= 3 {
				return fmt.Errorf("they stand at %d", p.Lowest)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// await tries until there is no error.
func await(ctx context.Context, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	var last error
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if clock.Sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("waited in vain until %s: %w", what, cmp.Or(last, err))
		}
		last = err
	}
}
