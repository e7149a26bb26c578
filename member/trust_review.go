package member

import (
	"context"
	"time"
)

const (
	// lookInterval is how often the folders are looked at, and the clock, while there are connections.
	lookInterval = 500 * time.Millisecond
	// settleTime passes between a change of the folders and its review, so that nobody loses his
	// session to a file that is just being written.
	settleTime = 100 * time.Millisecond
)

// reviewer holds open OPC UA connections to the rules of now.
type reviewer struct {
	// changed is closed at the state's next change, and revoked at that of the revocations, which a
	// member may learn of otherwise. group is the part of both that matters.
	changed, revoked func() <-chan struct{}
	group            func() groupRules
	// folders looks at the files; it is not called unless busy says that something is connected.
	folders func() any
	busy    func() bool
	review  func()
}

// groupRules is another whenever the group has changed whom it lets in.
type groupRules struct {
	lists       *trustLists
	revocations uint64
}

// reviewConnections reviews clients and sources until ctx ends.
func (m *Member) reviewConnections(ctx context.Context) {
	reviewer{
		changed: m.node.Changed, revoked: m.revocations.changed,
		group:   func() groupRules { return groupRules{m.trust.current(), m.revocations.current().Revision()} },
		folders: func() any { return m.opcua.Rules() },
		busy:    func() bool { return m.opcua.Occupied() || m.gateway.Connected() },
		review: func() {
			m.opcua.Review()
			m.gateway.Review()
		},
	}.run(ctx)
}

func (r reviewer) run(ctx context.Context) {
	look := time.NewTicker(lookInterval)
	defer look.Stop()
	var settled <-chan time.Time
	var group groupRules
	var folders any
	review := func() {
		group, folders, settled = r.group(), r.folders(), nil // First, so that no change falls between.
		r.review()
	}
	review()
	for {
		changed, revoked := r.changed(), r.revoked()
		if r.group() != group {
			review()
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-revoked:
		case <-settled:
			review()
		case <-look.C:
			if settled == nil && r.busy() && r.folders() != folders {
				settled = time.After(settleTime)
			}
		}
	}
}
