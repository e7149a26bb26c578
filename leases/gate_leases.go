package leases

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	"quorate/node"
	quoratev1 "quorate/proto/quorate/v1"
)

// maxClosedGates bounds the partitions whose gates are closed at a time, and with it what a grant has to name. Further commands wait.
const maxClosedGates = 1024

// errReplaced is why a question of an instance is not answered when it has asked a newer one.
var errReplaced = errors.New("the instance has asked again")

// gateLeases is what a leader knows of gate leases: those that it granted under one leadership. Readings are of Clock.Elapsed.
//
// A lease covers all that its holder has read, so nobody has to say what that is: the leader names in each grant the partitions to which it does not
// extend, and before a command that concerns one it waits until no older grant is in use.
type gateLeases struct {
	// opened is when the leadership was: an earlier leader's leases began before.
	opened time.Duration
	// earlier is for how long from then on they may last.
	earlier time.Duration
	// slots bounds the closed ones.
	slots chan struct{}

	mu sync.Mutex
	// granted is the number of the last grant.
	granted uint64
	holders map[fsm.InstanceSession]*holder
	// closed counts, for each partition, the commands that have closed its gates.
	closed map[string]int
	// version counts the changes of closed.
	version uint64
	// news wakes the questions that wait when closed changes, and cleared the commands that wait when a holder has let go.
	news, cleared node.Signal
}

// holder is one run of an instance that has asked under this leadership.
type holder struct {
	// heard is when it last asked.
	heard time.Duration
	// grant is its newest, and end when that, and so each of its grants, can't be used any more.
	grant uint64
	end   time.Duration
	// void says that it uses none of its grants up to this number.
	void uint64
	// told is the version of closed that its newest grant told it.
	told uint64
	// asking is closed when a newer question takes the place of the one that waits.
	asking chan struct{}
	// drained has, by partition, the cutovers of which it has nothing in flight any more.
	drained map[string]uint64
}

func newGateLeases(opened time.Duration, state *fsm.State) *gateLeases {
	return &gateLeases{
		opened: opened, earlier: earlierLeases(state),
		slots: make(chan struct{}, maxClosedGates), holders: map[fsm.InstanceSession]*holder{}, closed: map[string]int{},
	}
}

// hear notes what a question says, and takes the place of the instance's last one.
func (b *gateLeases) hear(who fsm.InstanceSession, req *quoratev1.RenewGateRequest, term uint64, now time.Duration) (replaced <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	h := b.holders[who]
	if h == nil {
		h = &holder{}
		b.holders[who] = h
	}
	if h.asking != nil {
		close(h.asking)
	}
	h.asking, h.heard = make(chan struct{}), now
	h.drained = make(map[string]uint64, len(req.GetDrained()))
	for _, d := range req.GetDrained() {
		h.drained[d.GetPartition()] = d.GetEpoch()
	}
	void := h.void
	if req.GetTerm() == term && req.GetGrant() > 0 && req.GetGrant() <= h.grant {
		h.void = max(h.void, req.GetGrant()-1)
	}
	if req.GetGiveBack() {
		h.void = h.grant
	}
	if h.void != void {
		b.cleared.Wake()
	}
	return h.asking
}

// awaitNews waits until a question has something to learn, or for the given time; false means that it needs no answer any more.
func (b *gateLeases) awaitNews(ctx context.Context, deposed <-chan struct{}, who fsm.InstanceSession, req *quoratev1.RenewGateRequest, term uint64, wait time.Duration, replaced <-chan struct{}) bool {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for gathering := false; ; {
		b.mu.Lock()
		h, news := b.holders[who], b.news.Wait()
		fresh := h == nil || req.GetGrant() == 0 || h.told != b.version || req.GetTerm() != term || req.GetGrant() != h.grant
		b.mu.Unlock()
		if fresh && !gathering {
			gathering = true
			timer.Reset(min(gateGather, wait))
		}
		select {
		case <-news:
		case <-timer.C:
			return true
		case <-replaced:
			return false
		case <-deposed:
			return true // What comes next says so.
		case <-ctx.Done():
			return false
		}
	}
}

// grant gives an instance a lease on its view.
func (b *gateLeases) grant(m source, clock node.Clock, who fsm.InstanceSession, req *quoratev1.RenewGateRequest, term uint64, replaced <-chan struct{}) (*quoratev1.RenewGateResponse, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	select {
	case <-replaced:
		return nil, &node.Error{Op: "renew gate", Kind: node.Invalid, Err: errReplaced}
	default:
	}
	// Events and state are read under the lock: they must not be older than what opened the gates that are not named.
	changed, revision, complete := partitionsSince(m, req.GetRevision())
	state := stateOf(m)
	if r := state.CheckInstance(who.ID, who.Session); r != nil {
		return nil, r
	}
	h, ttl := b.holders[who], state.GateTTL()
	if h == nil {
		// It was not registered for a moment in between.
		return nil, &node.Error{Op: "renew gate", Kind: node.Invalid, Err: errReplaced}
	}
	b.granted++
	h.grant, h.end, h.told = b.granted, max(h.end, clock.Elapsed()+gateEnd(ttl)), b.version
	resp := &quoratev1.RenewGateResponse{
		Ttl: durationpb.New(ttl), Term: term, Grant: h.grant, Revision: revision,
		Closed: slices.Sorted(maps.Keys(b.closed)), Drain: state.EarlyCutovers(), MinDrainBarrier: writeTimeout(state), WriteTimeout: writeTimeout(state),
	}
	switch {
	case req.GetRevision() == 0:
	case !complete || len(changed) > fsm.MaxPartitionBatch:
		resp.Reset_ = true
	default:
		for _, id := range changed {
			resp.Changed = append(resp.Changed, state.Resolve(id))
		}
	}
	return resp, nil
}

// partitionsSince returns the partitions whose owner, phase or epoch changed after a revision, and
// the revision up to which that holds. What was created since is left out: nobody knows anything of
// it that could be wrong.
func partitionsSince(m source, revision uint64) (ids []string, upTo uint64, complete bool) {
	known := map[string]bool{}
	upTo, complete = m.EventsSince(revision, func(e *quoratev1.Event) {
		if id := e.GetPartitionChanged().GetPartition().GetId(); id != "" && !known[id] {
			known[id] = true
			ids = append(ids, id)
		}
	})
	return ids, upTo, complete
}

// silent returns the registered instances that have not asked for long, and forgets what is known of those that are not registered.
func (b *gateLeases) silent(state *fsm.State, now time.Duration) (found []fsm.InstanceSession) {
	b.mu.Lock()
	defer b.mu.Unlock()
	registered := make(map[fsm.InstanceSession]bool)
	crowded := state.CrowdedInstances()
	for _, who := range state.InstanceSessions() {
		registered[who] = true
		heard := b.opened
		if h := b.holders[who]; h != nil {
			heard = max(heard, h.heard)
		}
		if now-heard > instanceForget || crowded[who.ID] && now-heard > crowdedForget {
			found = append(found, who)
		}
	}
	for who, h := range b.holders {
		if !registered[who] && h.end <= now {
			delete(b.holders, who)
		}
	}
	return found
}
