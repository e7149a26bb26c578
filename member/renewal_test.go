package member

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"quorate/client"
	uaclient "quorate/opcua/client"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

var certificateLife = flag.Duration("certificate-life", 15*time.Second, "how long the certificates last that are renewed under load")

// renew renews the certificates of some holders.
func (g *certified) renew(t *testing.T, validity time.Duration, names ...string) {
	t.Helper()
	listed, err := pki.List(g.dir)
	listed = slices.DeleteFunc(listed, func(l pki.Listed) bool { return !slices.Contains(names, l.Identity.Name) })
	var renewal *pki.Renewal
	if err == nil {
		renewal, err = pki.NewRenewal(g.dir, listed, validity, time.Now)
	}
	for i := 0; i < len(listed) && err == nil; i++ {
		_, err = renewal.Renew(listed[i])
	}
	if err != nil {
		t.Error(err)
	}
}

// load is what clients do to a group. All that goes wrong fails the test.
type load struct {
	t       *testing.T
	ctx     context.Context
	running sync.WaitGroup
	// progress counts what each client has got.
	progress map[string]*atomic.Int64
}

func (l *load) run(name string, work func(got *atomic.Int64) error) {
	got := &atomic.Int64{}
	l.progress[name] = got
	l.running.Go(func() {
		if err := work(got); l.ctx.Err() == nil {
			l.t.Errorf("%s at %s: %v", name, time.Now().Format(time.StampMilli), err)
		}
	})
}

func (l *load) repeat(name string, call func(n int64) error) {
	l.run(name, func(got *atomic.Int64) error {
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		for ; ; <-pace.C {
			if err := call(got.Add(1)); err != nil {
				return err
			}
		}
	})
}

// goesOn waits until each client has got more.
func (l *load) goesOn() {
	l.t.Helper()
	for name, got := range l.progress {
		before := got.Load()
		testkit.Eventually(l.t, name+" goes on", func() bool { return l.t.Failed() || got.Load() > before+3 })
	}
}

// at loads one member. Calls are plain gRPC, which repeats nothing that has failed.
func (l *load) at(s *Settings, person *pki.Credentials, panel uaclient.Config) {
	conn, err := grpc.NewClient(s.GRPC.Address, grpc.WithTransportCredentials(client.FreshTLS(person.ClientTLS)))
	noError(l.t, err)
	l.t.Cleanup(func() { _ = conn.Close() })
	partitions := quoratev1.NewPartitionServiceClient(conn)
	l.repeat("writing at "+s.Member, func(n int64) error {
		id := fmt.Sprint(s.Member, "-", n)
		_, err := partitions.CreatePartitions(l.ctx, &quoratev1.CreatePartitionsRequest{RequestId: id, Ids: []string{id}, Placement: "b1"})
		return err
	})
	l.repeat("reading at "+s.Member, func(int64) error {
		_, err := partitions.ListPartitions(l.ctx, &quoratev1.ListPartitionsRequest{PageSize: 1})
		return err
	})
	l.run("watching at "+s.Member, func(got *atomic.Int64) error {
		stream, err := quoratev1.NewEventServiceClient(conn).WatchEvents(l.ctx, &quoratev1.WatchEventsRequest{})
		for ; err == nil; got.Add(1) {
			_, err = stream.Recv()
		}
		return err
	})
	l.run("the subscription at "+s.Member, func(got *atomic.Int64) error {
		ctx, fail := context.WithCancelCause(l.ctx)
		defer fail(nil)
		err := uaclient.Watch(ctx, panel, 100*time.Millisecond, []string{"CurrentTime"}, func(r uaclient.Reading) {
			if got.Add(1); r.Status != "Good" {
				fail(errors.New(r.Status))
			}
		})
		return errors.Join(err, context.Cause(ctx))
	})
}

// standing is what a renewal must not move: leader, terms, levels, and what probes have found.
func (g *certified) standing(t *testing.T) string {
	t.Helper()
	var b strings.Builder
	for _, m := range g.members {
		status := m.status()
		fmt.Fprintf(&b, "%s leads %t at level %d:", m.node.ID(), m.node.IsLeader(), status.GetServiceLevel())
		for _, p := range status.GetPeers() {
			fmt.Fprintf(&b, " %s at %d, %d failures %s;", p.GetServer(), p.GetServiceLevel(), p.GetConsecutiveFailures(), p.GetLastError())
		}
		b.WriteString("\n")
	}
	return b.String()
}

func (g *certified) term(t *testing.T) uint64 {
	t.Helper()
	members, err := g.members[0].node.Members(t.Context())
	noError(t, err)
	return members[0].GetTerm()
}

func (g *certified) publish(t *testing.T, ada *pki.Credentials) {
	t.Helper()
	set := &quoratev1.RedundantSet{Id: "line-a", Mode: "WARM", Policies: &quoratev1.RedundancyPolicies{MaxServers: 3}}
	for i, s := range g.settings {
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: s.Member, Role: []string{"Primary", "Backup"}[min(i, 1)], ApplicationUri: s.OPCUA.ApplicationURI,
			EndpointUrl: s.OPCUA.EndpointURL, HealthUrl: "https://" + s.HTTP.Address + "/healthz",
		})
	}
	c, err := client.Open(t.Context(), client.Options{Endpoints: []string{g.settings[0].GRPC.Address}, TLS: ada.ClientTLS()})
	noError(t, err)
	defer c.Close()
	_, err = c.Topology().PublishTopology(t.Context(), &quoratev1.PublishTopologyRequest{
		RequestId: "t1", ExpectedGeneration: new(uint64), Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}},
	})
	noError(t, err)
	testkit.Eventually(t, "the levels are reached, and seen by the probes", func() bool {
		standing := g.standing(t)
		return strings.Count(standing, " 255") == 3 && strings.Count(standing, " 100") == 6 && strings.Count(standing, " 0 failures ;") == 6
	})
}

func TestCertificatesAreRenewedUnderLoad(t *testing.T) {
	g := newCertified(t, "raft.heartbeatTimeout=2s", "redundancy.probeInterval=200ms", "redundancy.probeTimeout=5s", "redundancy.recoverDwell=200ms")
	cert, key, err := pki.IssueApplication(g.dir, pki.ApplicationRequest{Member: "panel", Hosts: []string{"127.0.0.1"}})
	noError(t, err)
	panel := &Settings{}
	panel.OPCUA.Cert, panel.OPCUA.Key = cert, key
	var panels []uaclient.Config
	for _, s := range g.settings {
		panels = append(panels, asApplication(t, panel, s))
	}
	ada, err := pki.Load(g.file("people/ada.pem"), g.file("people/ada.key"), g.file("ca.pem"))
	noError(t, err)
	g.start(t)
	g.renew(t, *certificateLife, "m1", "m2", "m3")
	end := time.Now().Add(*certificateLife)
	// On a machine that is slow to get the load going, the renewal does not wait for it.
	loaded, begin := context.WithTimeout(t.Context(), *certificateLife/2)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer begin()
	renewing.Go(func() {
		<-loaded.Done()
		for _, s := range g.settings {
			g.renew(t, 0, s.Member)
		}
		t.Logf("all are renewed %s before their end: %v", time.Until(end).Round(time.Millisecond), loaded.Err())
	})
	g.publish(t, ada)

	ctx, stop := context.WithCancel(t.Context())
	l := &load{t: t, ctx: ctx, progress: map[string]*atomic.Int64{}}
	defer l.running.Wait()
	defer stop()
	standing, term := g.standing(t), g.term(t)
	stands := func() error {
		if now := g.standing(t); now != standing {
			return fmt.Errorf("was\n%sand is\n%s", standing, now)
		}
		return ctx.Err()
	}
	l.repeat("the group", func(int64) error { return stands() })
	for i, s := range g.settings {
		l.at(s, ada, panels[i])
	}
	l.goesOn()
	begin()
	// Connections of a certificate that has expired end within a second.
	past := end.Add(3 * time.Second)
	testkit.Within(time.Until(past)+testkit.Patience, func() bool { return t.Failed() || time.Now().After(past) })
	l.goesOn()
	g.shows(t, 0, "")
	if now := g.term(t); now != term {
		t.Errorf("the term went from %d to %d", term, now)
	}
	for _, m := range g.members {
		for _, c := range m.status().GetCertificates() {
			if c.GetEndsWithinDays() != 0 {
				t.Errorf("%s still uses %v", m.node.ID(), c)
			}
		}
	}
}
