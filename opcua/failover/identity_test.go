package failover

import (
	"testing"
	"time"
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
