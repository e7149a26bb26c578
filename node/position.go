package node

import (
	"fmt"
	"sync"

	"github.com/hashicorp/raft"

	"quorate/mutant"
	logv1 "quorate/proto/quorate/log/v1"
)

// positions holds how far each member is known to have been: the last committed entry that it had on its disk. A member that has less now runs on an old copy.
type positions struct {
	mu    sync.Mutex
	known map[string]*logv1.Position
}

func (p *positions) of(member string) *logv1.Position {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.known[member]
}

// note keeps a position if it is further than the one that is known.
func (p *positions) note(member string, at *logv1.Position) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.known == nil {
		p.known = map[string]*logv1.Position{}
	}
	if at.GetIndex() > p.known[member].GetIndex() {
		p.known[member] = at
	}
}

// position returns how far this member is.
func (n *Node) position() *logv1.Position {
	known, a := n.positions.of(n.cfg.ID), n.machine.latest.Load()
	// A former leader may have applied what it has not written yet. Nothing waits here: started is closed.
	if a.index > known.GetIndex() && n.log.has(a.index, n.started) {
		known = &logv1.Position{Index: a.index, Term: a.term}
		n.positions.note(n.cfg.ID, known)
	}
	return known
}

// loadPositions takes up what the data directory knows, and holds its log against that: the two are different files.
func (n *Node) loadPositions() error {
	for member, at := range n.identity.get().GetPositions() {
		n.positions.note(member, at)
	}
	own := n.positions.of(n.cfg.ID)
	if own == nil && n.raft.CurrentTerm() > 0 {
		own = &logv1.Position{Index: 1} // Who has a term has taken part.
	}
	return n.checkPosition(own, n.cfg.ID)
}

// savePositions writes the positions of today's members to the disk, and the id of the group with them.
func (n *Node) savePositions() {
	if n.failed.Load() != nil || n.isEmpty() {
		return
	}
	// A store that fails stops the member.
	_ = n.identity.update(func(id *logv1.Identity) {
		id.Group, id.Upgraded = n.group()
		id.Positions = map[string]*logv1.Position{}
		n.position()
		for _, s := range n.servers() {
			if at := n.positions.of(string(s.ID)); at != nil {
				id.Positions[string(s.ID)] = at
			}
		}
	})
}

// checkPosition takes the vote from this member if it has less than another member knows it to have had.
func (n *Node) checkPosition(had *logv1.Position, knownBy string) error {
	has := n.raft.LastIndex()
	if mutant.Amnesia || n.identity.get().GetBehind() || has >= had.GetIndex() && n.raft.CurrentTerm() >= had.GetTerm() {
		return nil
	}
	n.logger.Error("the data directory is older than what this member has acknowledged: it has no vote until it has caught up",
		"has", has, "had", had.GetIndex(), "known_by", knownBy)
	n.admission.Store(nil)
	err := n.identity.update(func(id *logv1.Identity) { id.Behind = true })
	if n.raft.State() == raft.Leader {
		n.fail(errLeadsBehind)
	}
	n.wakeJoin()
	return err
}

// checkHistory stops this member before a leader overwrites what it knows to be committed. Such a leader was elected with the vote of an old copy, of which nobody
// present could know; this disk may be the last that has those entries.
func (n *Node) checkHistory(a *raft.AppendEntriesRequest) error {
	own := n.position()
	if mutant.Amnesia || own.GetTerm() == 0 || a.Term < n.raft.CurrentTerm() {
		return nil
	}
	differs := func(index, term uint64) bool {
		return index < own.GetIndex() && term > own.GetTerm() || index == own.GetIndex() && term != own.GetTerm()
	}
	forked := differs(a.PrevLogEntry, a.PrevLogTerm)
	for _, e := range a.Entries {
		forked = forked || differs(e.Index, e.Term)
	}
	if !forked {
		return nil
	}
	n.savePositions()
	err := fmt.Errorf("the leader %s lacks what was committed up to revision %d, and this data directory has it: the group went on from an old copy. "+
		"Keep this history with `quorate recover`, or the group's by emptying the directory and `quorate member replace %s`", a.ID, own.GetIndex(), n.cfg.ID)
	n.fail(err)
	return err
}

// recordStart commits an entry when a member has started on its data, so that a copy which was made while it stood still is old from then on, in an idle group too.
func (n *Node) recordStart() {
	for {
		if _, err := n.propose(n.ctx, tickCommand()); err == nil || !n.pause(n.ctx, greetInterval) {
			return
		}
	}
}
