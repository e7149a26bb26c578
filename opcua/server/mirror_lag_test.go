package server

import (
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

func TestOldValuesOfASourceInArrearsAreMarked(t *testing.T) {
	for _, c := range []struct {
		name   string
		silent bool // the peer has not heard of the client's last messages
		delay  time.Duration
		marked bool
	}{
		{"the peer is in step", false, 2 * maxLag, true},
		{"the peer is not", true, 2 * maxLag, true},
		{"not for ever", false, 2*maxLag + maxArrears, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			inTwins(t, func(t *testing.T, w *twins) {
				a, b, cable := w.pair(MirrorConfig{})
				sub, _ := a.watchTags(1, 10, ua.TimestampsToReturnBoth)
				client, first := a.rover(t, sub), time.Now()
				client.run(time.Second)
				a.feed.set(0, 1, first)
				b.feed.set(0, 1, first)
				if client.run(time.Second); c.silent {
					cable.silence()
				}
				a.feed.set(0, 2, first.Add(time.Millisecond))
				a.feed.set(0, 3, first.Add(2*time.Millisecond))
				client.run(time.Second)
				client.move(b, false)
				client.run(c.delay)
				clear(client.got)
				b.feed.set(0, 2, first.Add(time.Millisecond))
				b.feed.set(0, 3, first.Add(2*time.Millisecond))
				b.feed.set(0, 4, time.Now())
				client.run(time.Second)
				client.wantSeen(0, seen{2, c.marked}, seen{3, c.marked}, seen{4, false})
			})
		})
	}
}
