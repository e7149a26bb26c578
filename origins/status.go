package origins

import (
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// Status says how this member sees the origins, and what it has served.
func (t *Tree) Status(who pki.Role) *quoratev1.MemberOrigins {
	stats := t.config.Cache.Stats()
	status := &quoratev1.MemberOrigins{
		Member: t.config.Member, Reads: t.reads.Load(), StaleReads: t.staleReads.Load(), FailedReads: t.failedReads.Load(),
		Failovers: t.failovers.Load(), Hedges: t.hedges.spent.Load(), Conflicts: t.conflicts.seenBy(who),
		CacheBytes: stats.ContentBytes, CacheLimit: stats.ContentLimit, CorruptChunks: stats.Corrupt,
	}
	for _, o := range t.view.Load().origins {
		status.Origins = append(status.Origins, o.status())
	}
	if problem := t.keepError.Load(); problem != nil {
		status.KeepError = *problem
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, place := range slices.Sorted(maps.Keys(t.unhealthy)) {
		status.UnhealthyPlaces = append(status.UnhealthyPlaces, "/"+place)
	}
	return status
}

// Unhealthy returns the first origins that this member finds unhealthy.
func (t *Tree) Unhealthy(limit int) (found []*quoratev1.OriginHealth) {
	for _, o := range t.view.Load().origins {
		if o.enabled && len(found) < limit && o.health.now().state == stateUnhealthy {
			found = append(found, o.status())
		}
	}
	return found
}

func (o *origin) status() *quoratev1.OriginHealth {
	o.feedsMu.Lock()
	watches := len(o.feeds)
	o.feedsMu.Unlock()
	h := &o.health
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forgive()
	status := &quoratev1.OriginHealth{
		Origin: o.id, State: h.state, Since: timestamppb.New(h.since), Failures: uint32(h.failures), Error: validText(h.problem),
		Relayed: o.relayed, Watches: uint32(watches), AvoidedPaths: uint32(len(h.avoided)), FetchedBytes: o.fetched.Load(),
	}
	if h.samples > 0 {
		status.Latency = durationpb.New(h.p50)
	}
	return status
}

// Changed is closed when the health of an origin, or the registry, next changes.
func (t *Tree) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// announce tells of such a change, and of the places at which all origins became, or ceased to be,
// unhealthy by it.
func (t *Tree) announce() {
	t.mu.Lock()
	defer t.mu.Unlock()
	unhealthy := make(map[string]bool)
	for _, o := range t.view.Load().origins {
		if all, seen := unhealthy[o.place]; o.enabled && (all || !seen) {
			// One that is not checked yet, because its settings have changed, ends nothing.
			state := o.health.now().state
			unhealthy[o.place] = state == stateUnhealthy || state == stateUnknown && t.unhealthy[o.place]
		}
	}
	maps.DeleteFunc(unhealthy, func(_ string, all bool) bool { return !all })
	for place := range unhealthy {
		if !t.unhealthy[place] {
			t.config.Logger.Error("all origins are unhealthy", "place", "/"+place)
			t.tellOfPlace(place, quoratev1.FileEventKind_FILE_EVENT_KIND_ALL_ORIGINS_UNHEALTHY)
		}
	}
	for place := range t.unhealthy {
		if !unhealthy[place] {
			t.config.Logger.Info("not all origins are unhealthy any more", "place", "/"+place)
			t.tellOfPlace(place, quoratev1.FileEventKind_FILE_EVENT_KIND_ALL_ORIGINS_UNHEALTHY_ENDED)
		}
	}
	t.unhealthy = unhealthy
	close(t.changed)
	t.changed = make(chan struct{})
}

// MaxConflicts bounds the conflicts that a member remembers.
const MaxConflicts = 100

// conflicts are those that reads and listings met, by path.
type conflicts struct {
	mu     sync.Mutex
	byPath map[string]conflict
}

type conflict struct {
	text string
	// origins are those that hold the path.
	origins []*origin
}

func (c conflict) over() bool {
	return slices.ContainsFunc(c.origins, func(o *origin) bool { return o.ctx.Err() != nil })
}

// note records what a caller with that role saw of a path; an empty text ends a conflict.
func (cs *conflicts) note(who pki.Role, path string, c conflict) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c.text == "" {
		if known, ok := cs.byPath[path]; ok && known.visibleTo(who) {
			delete(cs.byPath, path)
		}
		return
	}
	if cs.byPath == nil {
		cs.byPath = make(map[string]conflict)
	}
	if _, ok := cs.byPath[path]; ok || len(cs.byPath) < MaxConflicts {
		cs.byPath[path] = c
	}
}

func (c conflict) visibleTo(who pki.Role) bool {
	return !slices.ContainsFunc(c.origins, func(o *origin) bool { return who < o.role })
}

func (cs *conflicts) seenBy(who pki.Role) []*quoratev1.FileConflict {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	maps.DeleteFunc(cs.byPath, func(_ string, c conflict) bool { return c.over() })
	var seen []*quoratev1.FileConflict
	for _, path := range slices.Sorted(maps.Keys(cs.byPath)) {
		if c := cs.byPath[path]; c.visibleTo(who) {
			seen = append(seen, &quoratev1.FileConflict{Path: "/" + path, Conflict: c.text})
		}
	}
	return seen
}
