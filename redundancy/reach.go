package redundancy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	peerv1 "quorate/proto/quorate/peer/v1"
)

// checkTimeout bounds one check of a source.
const checkTimeout = 5 * time.Second

// Sources are the sources of this server, as *gateway.Gateway gives them.
type Sources interface {
	// Reach says of each source whether it is reached, and for how long that has been so. It leaves
	// out those whose first attempt is under way. The result is the caller's.
	Reach() []*peerv1.SourceReach
	// Answers asks a source something, and says whether it answered.
	Answers(ctx context.Context, source string) bool
	// Subscribe calls a function whenever Reach may have changed.
	Subscribe(func()) (cancel func())
}

type noSources struct{}

func (noSources) Reach() []*peerv1.SourceReach         { return nil }
func (noSources) Answers(context.Context, string) bool { return false }
func (noSources) Subscribe(func()) func()              { return func() {} }

// reach is how this server's sources compare with those of the others. The leader compares: with
// one judge, the servers can't each yield to the other.
type reach struct {
	sources Sources
	version atomic.Uint64 // moves when lost or lacks do
	doubted chan []string

	mu   sync.Mutex
	lost []string
	// lacks are those of the lost that another server has, by the leader's last word.
	lacks []string
	// answered is when the last check of a source that succeeded began.
	answered map[string]time.Duration
}

func newReach(sources Sources) *reach {
	if sources == nil {
		sources = noSources{}
	}
	return &reach{sources: sources, doubted: make(chan []string, 1), answered: map[string]time.Duration{}}
}

// look notes which sources are lost. One that is back is lacked no more.
func (r *reach) look() {
	var lost []string
	for _, s := range r.sources.Reach() {
		if !s.GetReached() {
			lost = append(lost, s.GetSource())
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.set(lost, r.lacks)
}

func (r *reach) set(lost, lacks []string) {
	lacks = slices.DeleteFunc(slices.Clone(lacks), func(id string) bool { return !slices.Contains(lost, id) })
	if !slices.Equal(lost, r.lost) || !slices.Equal(lacks, r.lacks) {
		r.lost, r.lacks = lost, lacks
		r.version.Add(1)
	}
}

// lacking must not be modified.
func (r *reach) lacking() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lacks
}

// tell puts what this server reaches into a question.
func (r *reach) tell(req *peerv1.RenewServingRequest, now time.Duration) {
	req.Sources = r.sources.Reach()
	r.mu.Lock()
	defer r.mu.Unlock()
	req.Lowered = len(r.lacks) > 0
	kept := map[string]time.Duration{}
	for _, s := range req.GetSources() {
		if at, ok := r.answered[s.GetSource()]; ok && s.GetReached() {
			s.CheckAge, kept[s.GetSource()] = durationpb.New(max(now-at, 0)), at
		}
	}
	r.answered = kept
}

// hear takes the leader's word.
func (r *reach) hear(resp *peerv1.RenewServingResponse) {
	if len(resp.GetDoubted()) > 0 {
		select {
		case r.doubted <- resp.GetDoubted():
		default: // It is told again with the next answer.
		}
	}
	if resp.GetCompared() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.set(r.lost, resp.GetLacks())
	}
}

// checkSources asks the sources that another server has lost whether they still live: that this one
// is connected may only mean that it has not noticed yet.
func (m *Manager) checkSources(ctx context.Context) {
	r := m.reach
	defer r.sources.Subscribe(m.wake)()
	for {
		select {
		case <-ctx.Done():
			return
		case doubted := <-r.doubted:
			checking, cancel := context.WithTimeout(ctx, checkTimeout)
			var checks sync.WaitGroup
			for _, id := range doubted {
				checks.Go(func() {
					if began := m.elapsed(); r.sources.Answers(checking, id) {
						r.mu.Lock()
						defer r.mu.Unlock()
						r.answered[id] = began
					}
				})
			}
			checks.Wait()
			cancel()
		}
	}
}
