package origins

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/origins/cache"
	"quorate/origins/driver"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// Config is what a Tree needs.
type Config struct {
	// Member is this member's id.
	Member string
	// Open makes the driver of an origin that this member reaches, without I/O. An error shows as
	// the origin's health.
	Open func(*quoratev1.Origin) (driver.Driver, error)
	// Relay makes the driver of an origin that only other members reach.
	Relay func(*quoratev1.Origin) driver.Driver
	// Cache stays the caller's to close.
	Cache *cache.Cache
	// Health has the settings by type. What is zero is that of DefaultHealth.
	Health map[string]Health
	// Current is asked before each call for a path. It waits until the tree has the member's registry,
	// or says with ErrUnavailable why there is none to go by. It may be nil.
	Current func(context.Context) error
	// Logger may be nil.
	Logger *slog.Logger
}

// Registry is the replicated state that a Tree follows. Nothing in it may change afterwards.
type Registry struct {
	// Origins have their defaults filled in.
	Origins  []*quoratev1.Origin
	Subtrees []*quoratev1.Subtree
	// Pin returns the pinned SHA-256 by its PinKey, or "". It may be nil.
	Pin func(path string) string
}

// Tree is the one tree over all origins. It is safe for concurrent use. Its paths are absolute,
// and its callers see the origins that their role may read.
type Tree struct {
	config Config
	ctx    context.Context
	cancel context.CancelFunc
	view   atomic.Pointer[view]

	answers  *memo[question, answer]
	listings *memo[question, *listing]
	digests  *memo[cache.Key, *digest]
	reusable *memo[cache.Key, []piece]
	hedges   hedgeBudget
	ahead    chan struct{}

	conflicts                                 conflicts
	reads, staleReads, failedReads, failovers atomic.Uint64
	keepNow                                   chan struct{}
	keepError                                 atomic.Pointer[string]

	// applying orders the changes of the view and of what the cache retains.
	applying sync.Mutex

	mu        sync.Mutex
	changed   chan struct{}
	watchers  map[*watcher]bool
	unhealthy map[string]bool // places
	running   sync.WaitGroup
}

// view is the registry as it is in force.
type view struct {
	Registry
	// origins are in the order of Registry.Origins, disabled ones too.
	origins []*origin
}

// What a Tree keeps in memory, in bytes.
const (
	answerMemory   = 16 << 20
	listingMemory  = 32 << 20
	digestMemory   = 8 << 20
	reusableMemory = 1 << 20
)

// New makes a tree without origins. End it with Close.
func New(config Config) *Tree {
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	t := &Tree{
		config:   config,
		answers:  newMemo[question, answer](answerMemory),
		listings: newMemo[question, *listing](listingMemory),
		digests:  newMemo[cache.Key, *digest](digestMemory),
		reusable: newMemo[cache.Key, []piece](reusableMemory),
		ahead:    make(chan struct{}, MaxChunksAhead),
		keepNow:  make(chan struct{}, 1),
		changed:  make(chan struct{}),
		watchers: make(map[*watcher]bool),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.view.Store(&view{})
	t.spawn(t.keep)
	return t
}

// Apply puts a registry into force. What is cached of origins that it lacks is removed.
func (t *Tree) Apply(registry Registry) {
	t.applying.Lock()
	defer t.applying.Unlock()
	former := make(map[string]*origin)
	for _, o := range t.view.Load().origins {
		former[o.id] = o
	}
	next := &view{Registry: registry}
	var added []*origin
	for _, settings := range registry.Origins {
		o := former[settings.GetId()]
		if o != nil && proto.Equal(o.settings, settings) {
			delete(former, o.id)
		} else {
			o = t.newOrigin(settings)
			added = append(added, o)
		}
		next.origins = append(next.origins, o)
	}
	t.view.Store(next)
	for _, o := range former {
		o.cancel()
	}
	t.retain()
	for _, o := range added {
		if o.enabled {
			t.spawn(o.run)
		}
	}
	t.announce()
	nudge(t.keepNow)
}

// retain has the cache drop all that this member has no right to. The caller holds t.applying.
func (t *Tree) retain() {
	var names []string
	for _, o := range t.view.Load().origins {
		if !o.revoked.Load() {
			names = append(names, o.cacheName)
		}
	}
	t.config.Cache.Retain(names)
}

// Close ends all calls, watches and checks, and waits for them.
func (t *Tree) Close() {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	t.running.Wait()
}

// spawn runs a function that ends with t.ctx. After Close it is not waited for.
func (t *Tree) spawn(run func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		go run()
		return
	}
	t.running.Go(run)
}

// Subtrees returns those of the registry.
func (t *Tree) Subtrees() []*quoratev1.Subtree { return t.view.Load().Subtrees }

// Driver returns the driver of an enabled origin that this member reaches itself, so that others
// can read through it. The driver stays the tree's to close.
func (t *Tree) Driver(id string) (driver.Driver, *quoratev1.Origin, error) {
	for _, o := range t.view.Load().origins {
		if o.id == id && o.enabled && !o.relayed {
			return o.driver, o.settings, nil
		}
	}
	return nil, nil, fmt.Errorf("%w: member %s does not reach origin %q", driver.ErrUnreachable, t.config.Member, id)
}

// places returns the names in dir that lead to the places of origins, in no order.
func (v *view) places(who pki.Role, dir string) []string {
	var names []string
	for _, o := range v.origins {
		if rest, ok := below(dir, o.place); ok && rest != "" && o.readableBy(who) {
			if name := firstName(rest); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// isPlace says whether a path is a directory by the registry alone.
func (v *view) isPlace(who pki.Role, path string) bool {
	return path == "" || slices.ContainsFunc(v.origins, func(o *origin) bool {
		_, ok := below(path, o.place)
		return ok && o.readableBy(who)
	})
}

// allow refuses a path at and under which there are origins, and none that the role may read.
func (v *view) allow(who pki.Role, path string) error {
	least := pki.RoleViewer
	for _, o := range v.origins {
		_, covers := below(o.place, path)
		if _, under := below(path, o.place); !o.enabled || !covers && !under {
			continue
		}
		if o.readableBy(who) {
			return nil
		}
		if least == pki.RoleViewer || o.role < least {
			least = o.role
		}
	}
	if who < least {
		return fmt.Errorf("%w: %q needs the role %v", ErrDenied, "/"+path, least)
	}
	return nil
}

// admit parses a caller's path and checks his right to it.
func (t *Tree) admit(ctx context.Context, who pki.Role, path string) (string, error) {
	inside, err := parsePath(path)
	if err == nil && t.config.Current != nil {
		err = t.config.Current(ctx)
	}
	if err != nil {
		return "", err
	}
	return inside, t.view.Load().allow(who, inside)
}

func (v *view) pin(path string) string {
	if v.Pin == nil {
		return ""
	}
	return v.Pin(PinKey("/" + path))
}

// tooStale says whether a copy of that age is beyond the maxStale of the nearest subtree.
func (v *view) tooStale(path string, age time.Duration) bool {
	nearest, exceeded := -1, false
	for _, s := range v.Subtrees {
		// Folded, so that no spelling gets around the limit.
		dir := fold(registered(s.GetPath()))
		if _, ok := below(dir, fold(path)); ok && s.GetMaxStale() != nil && len(dir) > nearest {
			nearest, exceeded = len(dir), age >= s.GetMaxStale().AsDuration()
		}
	}
	return exceeded
}

// nudge wakes the loop that waits on a channel with room for one.
func nudge(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
