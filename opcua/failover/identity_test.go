package failover

import (
	"fmt"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

func TestEachServerIsAskedToBeTheOneThatTheSetLists(t *testing.T) {
	p := newPlant(2, 255, 100)
	inBubble(t, p, func(c *Config) { c.Session.ApplicationURI = "urn:first" }, func(r *rig) {
		r.run(time.Second)
		p.do(func() {
			if a, b := p.at("a").meant, p.at("b").meant; a != "urn:first" || b != "urn:b" {
				t.Errorf("the sessions were meant for %q and %q", a, b)
			}
		})
	})
}

func TestEveryURLOfAServerIsTried(t *testing.T) {
	p := newPlant(2, 255, 100, 50)
	// One leads nowhere, one to a server that is silent, and one to another server.
	p.servers["opc.tcp://silent"] = &fake{plant: p, frozen: true}
	p.at("b").before = []string{"opc.tcp://nowhere", "opc.tcp://silent", "opc.tcp://c"}
	for i := range MaxURLs {
		p.at("c").before = append(p.at("c").before, fmt.Sprint("opc.tcp://c", i))
	}
	inBubble(t, p, nil, func(r *rig) {
		r.run(openTimeout + time.Second)
		r.cut(Started, "", "a")
		if known := r.client.Servers(); known[1].State != Reachable || known[1].URL != "opc.tcp://b" || known[2].State != Unreachable {
			t.Fatalf("known: %+v", known)
		}
		p.kill("a")
		r.run(2 * time.Second)
		if c := r.cut(Lost, "a", "b"); c.To.URL != "opc.tcp://b" || r.values[len(r.values)-1].Server != c.To.URL {
			t.Errorf("%+v, and then %+v", c, r.values[len(r.values)-1])
		}
		// The URL that led to it is tried first from then on.
		p.kill("b")
		p.revive("b", 255)
		r.run(2 * time.Second)
		r.wantActive("b")
		if n := p.dialled("silent"); n != 1 {
			t.Errorf("the silent URL was tried %d times", n)
		}
	})
}

func TestServerThatIsNotRunningIsLeftWhateverItsLevel(t *testing.T) {
	for _, state := range []ua.ServerState{ua.ServerStateShutdown, ua.ServerStateFailed, ua.ServerStateSuspended} {
		p := newPlant(2, 255, 100, 255)
		p.at("c").state = state
		inBubble(t, p, nil, func(r *rig) {
			r.run(2 * time.Second)
			r.cut(Started, "", "a")
			p.do(func() { p.at("a").state = state })
			r.run(2 * time.Second)
			r.cut(NoData, "a", "b")
			p.do(func() { p.at("a").state = ua.ServerStateRunning })
			r.run(2 * time.Second)
			r.cut(Degraded, "b", "a")
			p.do(func() { p.at("a").state, p.at("a").level = state, maintenance })
			r.run(2 * time.Second)
			r.cut(Maintenance, "a", "b")
		})
	}
}
