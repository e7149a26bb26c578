package node

import (
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	logv1 "quorate/proto/quorate/log/v1"
)

// Field numbers of logv1.Entry and logv1.Command, for entries that are put together from commands encoded by their callers. A test compares the
// result with what the generated code makes.
const (
	entryClock         protowire.Number = 1
	entryLeaderApplied protowire.Number = 2
	entryCommands      protowire.Number = 3
	entryTerm          protowire.Number = 4
)

type answer struct {
	outcome *logv1.Outcome
	err     error
}

// proposal is one command that waits for its entry, or for its entry's commitment.
type proposal struct {
	data []byte
	done chan answer
	// term, unless it is 0, is the only one in which the command may be proposed: it was decided on under that leadership.
	term uint64
}

// proposer gathers commands into entries: what waits while entries are in flight goes into the next one together, which is what makes many
// callers cheap. Its slots bound the entries in flight.
type proposer struct {
	limits Limits
	mu     sync.Mutex
	queue  []*proposal
	bytes  int
	wake   chan struct{}
	slots  chan struct{}
}

func newProposer(limits Limits) *proposer {
	return &proposer{limits: limits, wake: make(chan struct{}, 1), slots: make(chan struct{}, limits.EntriesInFlight)}
}

func (p *proposer) enqueue(q *proposal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queue) >= p.limits.WaitingProposals || p.bytes+len(q.data) > p.limits.WaitingBytes {
		return &Error{Op: "propose", Kind: Overloaded, Err: fmt.Errorf("%d proposals wait", len(p.queue))}
	}
	p.queue = append(p.queue, q)
	p.bytes += len(q.data)
	select {
	case p.wake <- struct{}{}:
	default:
	}
	return nil
}

func (p *proposer) waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queue)
}

// withdraw takes a proposal back and says whether it was still waiting.
func (p *proposer) withdraw(q *proposal) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.queue {
		if p.queue[i] == q {
			p.queue = append(p.queue[:i], p.queue[i+1:]...)
			p.bytes -= len(q.data)
			return true
		}
	}
	return false
}

// take removes what fits into one entry from the front of the queue.
func (p *proposer) take() []*proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, size := 0, 0
	for n < len(p.queue) && n < p.limits.EntryCommands && (n == 0 || size+len(p.queue[n].data) <= p.limits.EntryBytes) {
		size += len(p.queue[n].data)
		n++
	}
	batch := p.queue[:n:n]
	p.queue = p.queue[n:]
	p.bytes -= size
	if len(p.queue) == 0 {
		p.queue = nil
	}
	return batch
}

// runProposer forms entries until the member stops. The entry is formed only when a slot is free, so that it holds as much as possible.
func (n *Node) runProposer() {
	for {
		select {
		case <-n.proposer.wake:
		case <-n.stopped:
			n.failWaiting()
			return
		}
		for {
			select {
			case n.proposer.slots <- struct{}{}:
			case <-n.stopped:
				n.failWaiting()
				return
			}
			batch := n.proposer.take()
			if len(batch) == 0 {
				<-n.proposer.slots
				break
			}
			n.dispatch(batch)
		}
	}
}

func (n *Node) failWaiting() {
	for batch := n.proposer.take(); len(batch) > 0; batch = n.proposer.take() {
		settle(batch, &Error{Op: "propose", Kind: Shutdown})
	}
}

func settle(batch []*proposal, err error) {
	for _, p := range batch {
		p.done <- answer{err: err}
	}
}

// dispatch hands an entry to raft and settles its proposals when raft has.
func (n *Node) dispatch(batch []*proposal) {
	s := n.leadership.Load()
	if s == nil {
		<-n.proposer.slots
		settle(batch, &Error{Op: "propose", Kind: NotLeader})
		return
	}
	if batch = ofTerm(batch, s.term); len(batch) == 0 {
		<-n.proposer.slots
		return
	}
	n.counts.entries.Add(1)
	n.counts.commands.Add(uint64(len(batch)))
	future := n.raft.Apply(n.entry(s, batch), n.cfg.Timing.RPC)
	n.background.Go(func() {
		err := future.Error()
		<-n.proposer.slots
		if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			n.handsOver("")
		}
		if err != nil {
			settle(batch, applyError(err))
			return
		}
		result, ok := future.Response().(*entryResult)
		if !ok || len(result.outcomes) != len(batch) {
			settle(batch, &Error{Op: "propose", Kind: UnknownOutcome, Err: fmt.Errorf("entry %d: %v", future.Index(), future.Response())})
			return
		}
		for i, p := range batch {
			p.done <- answer{outcome: result.outcomes[i]}
		}
	})
}

// ofTerm keeps the proposals that may be made in a term, and settles the others.
func ofTerm(batch []*proposal, term uint64) []*proposal {
	kept := batch[:0]
	for _, p := range batch {
		if p.term == 0 || p.term == term {
			kept = append(kept, p)
		} else {
			settle([]*proposal{p}, &Error{Op: "propose", Kind: NotLeader})
		}
	}
	return kept
}

// applyError sorts what raft says of an entry. Only the first three mean that it was never written to a log.
func applyError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return &Error{Op: "propose", Kind: NotLeader, Err: err}
	}
	return &Error{Op: "propose", Kind: UnknownOutcome, Err: err}
}

// entry encodes an entry with the leader's reading of cluster time. The applied index is read before the clock, so that the reading is known
// to have been taken after that entry was applied.
func (n *Node) entry(s *Leadership, batch []*proposal) []byte {
	size := 64
	for _, p := range batch {
		size += len(p.data) + 8
	}
	b := make([]byte, 0, size)
	index := n.machine.latest.Load().state.Revision()
	n.dispatched.Store(int64(n.cfg.Clock.Elapsed()))
	b = protowire.AppendTag(b, entryClock, protowire.VarintType)
	b = protowire.AppendVarint(b, uint64(s.now()))
	b = protowire.AppendTag(b, entryLeaderApplied, protowire.VarintType)
	b = protowire.AppendVarint(b, index)
	for _, p := range batch {
		b = protowire.AppendTag(b, entryCommands, protowire.BytesType)
		b = protowire.AppendBytes(b, p.data)
	}
	b = protowire.AppendTag(b, entryTerm, protowire.VarintType)
	return protowire.AppendVarint(b, s.term)
}
