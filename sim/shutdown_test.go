package sim

import (
	"context"
	"errors"
	"testing"
	"time"

	"quorate/node"
	"quorate/testkit"
)

// TestShutdownLetsEntriesInFlightEnd stops a leader, without a hand-over, while its followers write an entry.
func TestShutdownLetsEntriesInFlightEnd(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		w := start(t, 3, node.LAN, node.Limits{})
		leader := w.Node(w.Leader(time.Second))
		for _, id := range w.IDs() {
			w.Network.Slow(leader.ID(), id, 50*time.Millisecond, 0)
		}
		answered := make(chan error, 1)
		go func() {
			_, err := leader.Propose(t.Context(), createPartition("p1"))
			answered <- err
		}()
		time.Sleep(10 * time.Millisecond)
		atOnce, cancel := context.WithCancel(t.Context())
		cancel()
		if err := errors.Join(leader.Shutdown(atOnce), <-answered); err != nil {
			t.Error(err)
		}
	})
}
