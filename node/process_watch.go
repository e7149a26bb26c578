package node

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// maxWatched bounds the liveness connections of a member, or a large group would have one for each pair.
const maxWatched = 32

// toWatch picks the other members, voters first.
func toWatch(servers []raft.Server, self string) (others []raft.Server) {
	for _, voters := range []bool{true, false} {
		for _, s := range servers {
			if string(s.ID) != self && (s.Suffrage == raft.Voter) == voters && len(others) < maxWatched {
				// Without its suffrage: a promotion is no reason to connect anew.
				others = append(others, raft.Server{ID: s.ID, Address: s.Address})
			}
		}
	}
	return others
}

// processEnds holds when the processes of other members were seen to end, by this member's clock. It
// is for people, and decides nothing.
type processEnds struct {
	moved Signal

	mu sync.Mutex
	at map[string]time.Duration
}

func (e *processEnds) of(id string) (at time.Duration, ended bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	at, ended = e.at[id]
	return at, ended
}

func (e *processEnds) note(id string, at time.Duration) {
	defer e.moved.Wake()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.at == nil {
		e.at = make(map[string]time.Duration)
	}
	e.at[id] = at
}

func (e *processEnds) forget(id string) {
	defer e.moved.Wake()
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.at, id)
}

// ProcessesChanged returns a channel that is closed when the process of another member ends or is back.
func (n *Node) ProcessesChanged() <-chan struct{} { return n.ends.moved.Wait() }

// WatchProcesses holds a liveness connection to the other members until ctx ends, so that the end of a
// process is known at once, and not only to whoever asks it something next.
func (n *Node) WatchProcesses(ctx context.Context, t *NetTransport) {
	var watching sync.WaitGroup
	defer watching.Wait()
	watched := make(map[raft.Server]context.CancelFunc)
	for {
		var others []raft.Server
		if !n.moved() {
			others = toWatch(n.servers(), n.cfg.ID)
		}
		maps.DeleteFunc(watched, func(s raft.Server, stop context.CancelFunc) bool {
			left := !slices.Contains(others, s)
			if left {
				stop()
			}
			return left
		})
		for _, s := range others {
			if watched[s] == nil {
				one, stop := context.WithCancel(ctx)
				watched[s] = stop
				watching.Go(func() { n.watchProcess(one, t, string(s.ID), string(s.Address)) })
			}
		}
		if !n.pause(ctx, livenessPause) {
			for _, stop := range watched {
				stop()
			}
			return
		}
	}
}

func (n *Node) watchProcess(ctx context.Context, t *NetTransport, id, address string) {
	defer n.ends.forget(id)
	for t.gone(ctx, id, address, func() { n.ends.forget(id) }) == nil {
		n.ends.note(id, n.cfg.Clock.Elapsed())
	}
}
