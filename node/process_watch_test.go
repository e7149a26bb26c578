package node

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
)

func TestTheEndOfAProcessIsTold(t *testing.T) {
	a, b := listen(t, nil), listen(t, nil)
	n := &Node{cfg: Config{Clock: NewSystemClock()}}
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	changed := n.ProcessesChanged()
	watching.Go(func() { n.watchProcess(ctx, a, "m2", b.Advertised()) })
	<-changed
	if _, ended := n.ends.of("m2"); ended {
		t.Error("a living process has ended")
	}
	changed = n.ProcessesChanged()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	<-changed
	if _, ended := n.ends.of("m2"); !ended {
		t.Error("its end is not known")
	}
}

func TestVotersAreWatchedFirst(t *testing.T) {
	var servers []raft.Server
	for i := range 2 * maxWatched {
		servers = append(servers, raft.Server{ID: raft.ServerID(fmt.Sprint("l", i)), Suffrage: raft.Nonvoter})
	}
	watched := toWatch(append(servers, raft.Server{ID: "m1"}, raft.Server{ID: "m2"}), "m1")
	if len(watched) != maxWatched || watched[0].ID != "m2" || watched[1].ID != "l0" {
		t.Error(watched)
	}
}
