package sim

import (
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/devices"
	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const (
	healthURL = "http://adapter.test/health"
	auditURL  = "http://adapter.test/audit"
)

// plant is a group with the adapter "a", which lives in its members' round trippers.
type plant struct {
	*World
	t      *testing.T
	leader string
	// transports are the members' ends of the network.
	transports map[string]*Transport

	mu    sync.Mutex
	calls []adapterCall
	// broken says which calls fail; with hang they get no answer instead.
	broken func(adapterCall) bool
	hang   bool
}

type adapterCall struct {
	by, method, body string
	at               time.Time
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func (p *plant) answer(by string, r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	call := adapterCall{by, r.Method, string(body), time.Now()}
	p.mu.Lock()
	p.calls = append(p.calls, call)
	broken, hang := p.broken != nil && p.broken(call), p.hang
	p.mu.Unlock()
	switch {
	case broken && hang:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case broken:
		return nil, errors.New("connection refused")
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"status":"UP"}`))}, nil
}

// fail replaces what is broken, and forgets the calls so far.
func (p *plant) fail(hang bool, broken func(adapterCall) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls, p.broken, p.hang = nil, broken, hang
}

func everyCall(adapterCall) bool { return true }

func (p *plant) callsOf(by, method string) []adapterCall {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.calls), func(c adapterCall) bool { return c.by != by || c.method != method })
}

func (p *plant) state() *fsm.State { return p.Node(p.leader).Local().State }

func (p *plant) adapter() *quoratev1.Adapter {
	a, _ := p.state().Adapter("a")
	return a
}

func (p *plant) down() bool { return p.adapter().GetUnreachable() != "" }

func (p *plant) follower() string {
	return slices.DeleteFunc(p.Running(), func(id string) bool { return id == p.leader })[0]
}

func (p *plant) await(limit time.Duration, what string, ok func() bool) {
	p.t.Helper()
	if !Until(limit, ok) {
		p.t.Fatalf("not within %v: %s; the adapter is %v", limit, what, p.adapter())
	}
}

func (p *plant) awaitCalls(limit time.Duration, method string, n int) []adapterCall {
	p.t.Helper()
	p.await(limit, "calls by "+method, func() bool { return len(p.callsOf(p.leader, method)) >= n })
	return p.callsOf(p.leader, method)
}

func (p *plant) commit(c *logv1.Command) {
	p.t.Helper()
	if r := fsm.RefusalOf(propose(p.t, p.Node(p.leader), withID(rand.Text(), c))); r != nil {
		p.t.Fatal(r)
	}
}

func (p *plant) put(s *quoratev1.AdapterSettings) {
	p.t.Helper()
	p.commit(&logv1.Command{Body: &logv1.Command_PutAdapter{PutAdapter: &logv1.PutAdapter{Adapter: "a", Settings: s}}})
}

func (p *plant) elect() {
	p.t.Helper()
	if p.leader = p.Leader(time.Minute); p.leader == "" {
		p.t.Fatal("no leader")
	}
}

func inPlant(t *testing.T, test func(*testing.T, *plant)) {
	t.Helper()
	testkit.Bubble(t, func(t *testing.T) {
		allowed, err := devices.Allow("adapters.allowedUrls", "adapter.test")
		if err != nil {
			t.Fatal(err)
		}
		p := &plant{World: NewWorld(3, node.Timing{}, node.Limits{}), t: t, transports: map[string]*Transport{}}
		p.Extend = func(cfg *node.Config) func(*node.Node) {
			id := cfg.ID
			p.transports[id] = cfg.Transport.(*Transport)
			c := devices.NewChecker(devices.Config{
				Allowed:   allowed,
				Transport: roundTripper(func(r *http.Request) (*http.Response, error) { return p.answer(id, r) }),
			})
			c.Install(cfg)
			return c.Attach
		}
		t.Cleanup(func() { _ = p.Close() })
		for _, id := range p.IDs() {
			if err := p.Start(id, NewClock(0, 1, 0)); err != nil {
				t.Fatal(err)
			}
		}
		if !p.Ready(time.Minute) {
			t.Fatal("not ready")
		}
		p.elect()
		test(t, p)
	})
}

func TestAdapterIsUnavailableAfterThreeFailures(t *testing.T) {
	inPlant(t, func(t *testing.T, p *plant) {
		p.fail(false, func(adapterCall) bool { return len(p.calls) <= 2 })
		p.put(&quoratev1.AdapterSettings{HealthUrl: healthURL})
		first := p.awaitCalls(3*time.Second, "GET", 3)[0]
		if time.Sleep(10 * time.Second); p.down() || len(p.callsOf(p.follower(), "GET")) > 0 {
			t.Fatal("two failures had an effect")
		}
		p.fail(false, everyCall)
		p.await(30*time.Second, "unavailable", p.down)
		calls := p.callsOf(p.leader, "GET")
		if len(calls) != 3 || calls[0].at.Sub(first.at) != 30*time.Second || calls[2].at.Sub(calls[0].at) != 2*time.Second {
			t.Errorf("after %v the checks were %v", first, calls)
		}
		if since := p.adapter().GetSince().AsTime(); len(p.callsOf(p.follower(), "GET")) != 1 || time.Since(since) > time.Second {
			t.Errorf("no follower was asked, or %v is not when it failed", since)
		}
		// Another command would bring the other reason.
		p.fail(true, everyCall)
		if time.Sleep(50 * time.Second); p.adapter().GetUnreachable() != "connection refused" {
			t.Error("checks without news went into the log")
		}
		p.fail(false, nil)
		p.await(31*time.Second, "available, and an audit wanted", func() bool { return !p.down() && p.adapter().GetAudit().GetWanted() })
	})
}

func TestAdapterOfNCMPFailsOnceAndASilentMemberGivesNoWord(t *testing.T) {
	inPlant(t, func(t *testing.T, p *plant) {
		away := p.follower()
		p.Network.Cut(p.leader, away)
		p.Network.Cut(away, p.leader)
		p.fail(false, func(c adapterCall) bool { return c.by != away })
		p.put(&quoratev1.AdapterSettings{HealthUrl: healthURL, Ncmp: true})
		p.await(10*time.Second, "unavailable", p.down)
		if calls := p.callsOf(p.leader, "GET"); len(calls) != 1 {
			t.Errorf("the checks were %v", calls)
		}
	})
}

func TestAdapterThatOnlyTheLeaderMissesIsAvailable(t *testing.T) {
	inPlant(t, func(t *testing.T, p *plant) {
		leaderOnly := func(c adapterCall) bool { return c.by == p.leader }
		p.fail(false, leaderOnly)
		p.put(&quoratev1.AdapterSettings{HealthUrl: healthURL, Ncmp: true})
		if Until(70*time.Second, p.down) || len(p.callsOf(p.leader, "GET")) != 3 {
			t.Fatalf("it is %v after %v", p.adapter(), p.callsOf(p.leader, "GET"))
		}
		p.fail(false, everyCall)
		p.await(31*time.Second, "unavailable", p.down)
		p.fail(false, leaderOnly)
		p.await(31*time.Second, "back by another's word", func() bool { return !p.down() })
	})
}

func TestAdapterIsCheckedForAnotherMemberOnlyAtItsOwnURL(t *testing.T) {
	inPlant(t, func(t *testing.T, p *plant) {
		p.put(&quoratev1.AdapterSettings{HealthUrl: healthURL})
		to := p.follower()
		peer := peerClient{t: p.transports[p.leader], to: addressOf(to)}
		for url, answered := range map[string]bool{healthURL: true, auditURL: false} {
			p.fail(false, nil)
			_, err := peer.CheckAdapter(t.Context(), &peerv1.CheckAdapterRequest{Adapter: "a", HealthUrl: url})
			if called := len(p.callsOf(to, "GET")) > 0; (err == nil) != answered || called != answered {
				t.Errorf("%s: called is %t, error %v", url, called, err)
			}
		}
	})
}

func TestAdapterCheckOutlivesItsLeader(t *testing.T) {
	inPlant(t, func(t *testing.T, p *plant) {
		p.fail(true, everyCall)
		p.put(&quoratev1.AdapterSettings{HealthUrl: healthURL})
		p.awaitCalls(7*time.Second, "GET", 2)
		p.Kill(p.leader)
		p.elect()
		p.awaitCalls(time.Second, "GET", 1)
		p.await(25*time.Second, "unavailable", p.down)
		if calls := p.callsOf(p.leader, "GET"); len(calls) != 3 || !strings.Contains(p.adapter().GetUnreachable(), "within 5s") {
			t.Errorf("it is %v after %v", p.adapter(), calls)
		}
	})
}

func TestAdapterAuditOutlivesItsLeader(t *testing.T) {
	inPlant(t, func(t *testing.T, p *plant) {
		p.put(&quoratev1.AdapterSettings{HealthUrl: healthURL, AuditUrl: auditURL})
		posts := func(c adapterCall) bool { return c.method == http.MethodPost }
		p.fail(true, posts)
		p.commit(&logv1.Command{Body: &logv1.Command_RequestAudit{RequestAudit: &logv1.RequestAudit{Adapter: "a"}}})
		p.awaitCalls(time.Second, "POST", 1)
		p.Kill(p.leader)
		p.elect()
		if body := p.awaitCalls(time.Second, "POST", 1)[0].body; body != `{"adapter":"a","audit":1,"cause":"operator"}` {
			t.Errorf("it is asked by %s", body)
		}
		// The new leader's first check, and one when the call has timed out.
		p.awaitCalls(6*time.Second, "GET", 2)
		p.fail(false, nil)
		p.awaitCalls(30*time.Second, "POST", 1)
		p.commit(&logv1.Command{Body: &logv1.Command_AnswerAudit{AnswerAudit: &logv1.AnswerAudit{Adapter: "a", Audit: 1}}})
		if time.Sleep(time.Minute); len(p.callsOf(p.leader, "POST")) != 1 {
			t.Error("it is asked for an audit that it has answered")
		}
		p.commit(&logv1.Command{Body: &logv1.Command_RemoveAdapter{RemoveAdapter: &logv1.RemoveAdapter{Adapter: "a"}}})
		time.Sleep(time.Second)
		p.fail(false, nil)
		if time.Sleep(time.Minute); len(p.callsOf(p.leader, "GET")) > 0 {
			t.Error("it is checked after its removal")
		}
	})
}

func TestHeartbeatIsLostForTenMinutesOfClusterTime(t *testing.T) {
	inPlant(t, func(t *testing.T, p *plant) {
		p.put(nil)
		p.commit(&logv1.Command{Body: &logv1.Command_RegisterDevices{RegisterDevices: &logv1.RegisterDevices{
			Adapter: "a", Devices: []*quoratev1.DeviceRegistration{{Id: "d"}},
		}}})
		edges, _, _ := p.state().FindEdges("a", []fsm.Report{{ID: "d", Edge: logv1.Edge_EDGE_LOST}})
		p.commit(&logv1.Command{Body: &logv1.Command_ReportEdges{ReportEdges: edges}})
		began, lost := time.Now(), p.state().Now()
		time.Sleep(5 * time.Minute)
		// A minute without a leader, which doesn't count.
		second := p.follower()
		p.Kill(p.leader)
		p.Kill(second)
		time.Sleep(time.Minute)
		if err := p.Start(second, NewClock(time.Hour, 1, time.Hour)); err != nil {
			t.Fatal(err)
		}
		p.elect()
		var lasted time.Duration
		p.await(6*time.Minute, "NONE", func() bool {
			state := p.state()
			d, _ := state.Device("d")
			lasted = state.Now() - lost
			return d.GetLevel() == quoratev1.TrustLevel_TRUST_LEVEL_NONE
		})
		if lasted != 10*time.Minute || time.Since(began) < 11*time.Minute {
			t.Errorf("NONE after %v of cluster time, and %v in all", lasted, time.Since(began))
		}
	})
}
