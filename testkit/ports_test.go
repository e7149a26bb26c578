package testkit

import (
	"context"
	"os/exec"
	"sync"
	"testing"
)

func TestReservedPortsOpenWhileProcessesAreStarted(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	var starting sync.WaitGroup
	defer starting.Wait()
	defer stop()
	for range 4 {
		starting.Go(func() {
			for ctx.Err() == nil {
				_ = exec.CommandContext(ctx, "true").Run() // Only its start matters.
			}
		})
	}
	for range 200 {
		base, reservation, err := ReservePorts()
		if err != nil {
			t.Fatal(err)
		}
		for _, port := range []int{base + PortBlock - 1, base + PortBlock - 2, base + 5} {
			if l, err := listen(port); err != nil {
				t.Error(err)
			} else {
				l.Close()
			}
		}
		reservation.Close()
	}
}
