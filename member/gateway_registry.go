package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// sourcesFile is where a data directory has its copy of the member's set and the namespaces: a
// SavedSources, with a checksum.
const sourcesFile = "gateway.sources"

// sourceFeed gives the gateway this member's set and the table of namespaces whenever they change.
// It keeps a copy, as registryFeed does, by which a member that restarts shows its sources before
// it has heard from a leader.
type sourceFeed struct {
	member   string
	source   stateSource
	propose  func(context.Context, *logv1.Command) (*logv1.Outcome, error)
	caughtUp func() bool
	apply    func(*quoratev1.RedundantSet, []*quoratev1.Namespace)
	file     string
	logger   *slog.Logger

	// last is never nil.
	last atomic.Pointer[fedSources]
}

// fedSources is what the gateway has been given.
type fedSources struct {
	*peerv1.SavedSources
	// next is closed when it has been given others.
	next chan struct{}
}

func (p *parts) newSourceFeed(m *Member, file string) *sourceFeed {
	f := &sourceFeed{
		member: p.settings.Member, source: m.node, propose: m.node.Propose, caughtUp: m.registry.caughtUp.Load, file: file, logger: p.logger,
		apply: func(set *quoratev1.RedundantSet, table []*quoratev1.Namespace) { m.gateway.Apply(set, table) },
	}
	f.last.Store(&fedSources{next: make(chan struct{})})
	return f
}

// start gives the gateway the newer of the copy and the state, before any client is served.
func (f *sourceFeed) start() {
	saved := &peerv1.SavedSources{}
	raw, err := os.ReadFile(f.file)
	if err == nil {
		err = parseSaved(raw, saved)
	}
	if err == nil && saved.GetRevision() > f.source.Local().State.Revision() {
		f.give(saved)
		return
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.logger.Warn("the copy of the sources is not used: the last snapshot counts until the group answers", "file", f.file, "error", err)
	}
	f.take(f.source.Local().State)
}

// follow goes on from start, until ctx ends.
func (f *sourceFeed) follow(ctx context.Context) {
	for {
		// In this order: the state is at least as new as the two before it say.
		changed, confirmed := f.source.Changed(), f.caughtUp()
		var again <-chan time.Time
		if state := f.source.Local().State; !confirmed && state.Revision() < f.last.Load().GetRevision() {
			again = time.After(catchUpPause)
		} else if !f.source.Diverged() {
			f.take(state)
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

func (f *sourceFeed) take(state *fsm.State) {
	set, _, _ := state.Server(f.member)
	last := f.last.Load()
	// The state replaces what it changes.
	if set == last.GetSet() && slices.Equal(state.Namespaces(), last.GetNamespaces()) {
		return
	}
	now := &peerv1.SavedSources{Revision: state.Revision(), Set: set, Namespaces: state.Namespaces()}
	f.give(now)
	if !fsm.IsGateway(set) && len(now.GetNamespaces()) == 0 {
		_ = os.Remove(f.file) // Mostly there is none.
	} else if err := save(f.file, now); err != nil {
		f.logger.Warn("the sources are not saved: after a restart the last snapshot counts until the group answers", "file", f.file, "error", err)
	}
}

func (f *sourceFeed) give(sources *peerv1.SavedSources) {
	f.apply(sources.GetSet(), sources.GetNamespaces())
	close(f.last.Swap(&fedSources{sources, make(chan struct{})}).next)
}

// indexes is gateway.Config.Indexes. It returns once the gateway routes by them. A namespace whose
// URI the table can't hold gets 0.
func (f *sourceFeed) indexes(ctx context.Context, set, source string, uris []string) ([]uint16, error) {
	valid := slices.DeleteFunc(slices.Clone(uris), func(uri string) bool { return !fsm.ValidNamespace(uri) })
	for asked := false; ; {
		last := f.last.Load()
		if indexes, ok := fsm.NamespaceIndexes(last.GetNamespaces(), set, source, valid); ok {
			for i, uri := range uris {
				if !fsm.ValidNamespace(uri) {
					indexes = slices.Insert(indexes, i, 0)
				}
			}
			return indexes, nil
		}
		// A source is opened while its set is being given, and the table of that may have all.
		if !asked && fsm.FindSource(last.GetSet(), source) != nil {
			if err := f.add(ctx, &logv1.AddNamespaces{Set: set, Source: source, Uris: valid}); err != nil {
				return nil, err
			}
			asked = true
		}
		select {
		case <-last.next:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (f *sourceFeed) add(ctx context.Context, c *logv1.AddNamespaces) error {
	if size := proto.Size(c); size > fsm.MaxNamespaceBytes/2 {
		return fmt.Errorf("their URIs have %d bytes, and a group keeps %d", size, fsm.MaxNamespaceBytes/2)
	}
	outcome, err := f.propose(ctx, &logv1.Command{Body: &logv1.Command_AddNamespaces{AddNamespaces: c}})
	if refusal := fsm.RefusalOf(outcome); refusal != nil {
		<-ctx.Done() // Each attempt is an entry of the log, so the next one shall not come at once.
		return refusal
	}
	return err
}
