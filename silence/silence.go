// Package silence has the leader record which members stopped answering and are back, and for how
// long there was no quorum before it (docs/decisions/0041).
//
// It sends nothing of its own to find that out: it goes by Raft's heartbeats. While all answer it
// proposes nothing. What was recorded is in the state, so a new leader goes on from there.
package silence

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"quorate/node"
)

const (
	// lookInterval is how often a member looks whom it has heard.
	lookInterval = 250 * time.Millisecond
	// What is shorter than minSilence, or than heartbeatsOfSilence times Timing.Heartbeat, is no silence: an election is none.
	minSilence          = 2 * time.Second
	heartbeatsOfSilence = 4
)

// Recorder is one member's part: it knows when the member was last in contact with the group, and
// records silences while the member leads.
type Recorder struct {
	clock  node.Clock
	logger *slog.Logger
	// least is the shortest silence.
	least time.Duration
	// file keeps the last contact over a restart.
	file string

	mu sync.Mutex
	// contact is the clock's reading at the last contact with a leader, if there ever was one.
	contact time.Duration
	ever    bool
	// loaded is the contact that the file had at the start.
	loaded time.Duration
}

// Install adds the leader's duty to a member's configuration, which must have its Clock, Timing and
// Logger. The recorder needs Run once the member is open.
func Install(cfg *node.Config, file string) *Recorder {
	r := &Recorder{
		clock: cfg.Clock, logger: cfg.Logger.With("member", cfg.ID), file: file,
		least: max(minSilence, heartbeatsOfSilence*cfg.Timing.Heartbeat),
	}
	r.load()
	cfg.Duties = append(slices.Clip(cfg.Duties), func(l *node.Leadership) {
		// Before the leadership is in force, and so before it counts as a contact itself.
		t := r.newTerm(l)
		l.Go(func() {
			t.look()
			l.Every(lookInterval, t.look)
		})
	})
	return r
}

// Run follows the member's contact with the group until ctx ends.
func (r *Recorder) Run(ctx context.Context, n *node.Node) {
	var saving sync.WaitGroup
	defer saving.Wait()
	// Aside, so that a slow disk does not look like a lost contact.
	saving.Go(func() { r.keepSaved(ctx) })
	look := time.NewTicker(lookInterval)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
			r.listen(n)
		}
	}
}

// wall is the wall time at a reading of the clock.
func (r *Recorder) wall(reading time.Duration) time.Time {
	return r.clock.Wall().Add(reading - r.clock.Elapsed())
}
