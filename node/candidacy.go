package node

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// candidacy decides when raft's requests for votes leave this member. What it keeps back counts as refused, which is always safe.
type candidacy struct {
	Transport
	n      *Node
	stalls stalls

	mu sync.Mutex
	// contact is raft's last one before the present silence, and missed the reading of stalls.awake at which raft first wanted to stand in it.
	contact time.Time
	missed  time.Duration
}

func newCandidacy(n *Node, t Transport) *candidacy {
	return &candidacy{Transport: t, n: n, stalls: stalls{interval: n.cfg.Timing.Heartbeat / looksPerHeartbeat, last: n.cfg.Clock.Elapsed()}}
}

// watchStalls looks at the clock until the member stops.
func (c *candidacy) watchStalls() {
	// Restoring a snapshot at the start was no stall.
	now := c.n.cfg.Clock.Elapsed()
	c.stalls.mu.Lock()
	c.stalls.last = now
	c.stalls.mu.Unlock()
	for c.n.pause(c.n.ctx, c.stalls.interval) {
		c.stalls.look(c.n.cfg.Clock.Elapsed())
	}
}

// RequestVote implements raft.Transport. Raft obeys TimeoutNow even where it has no vote, and the others would elect it (raftTransport.asVoter).
func (c *candidacy) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !c.hasVote() {
		return nil
	}
	err := c.Transport.RequestVote(id, target, args, resp)
	resp.Granted = resp.Granted && c.hasVote()
	return err
}

// RequestPreVote implements raft.WithPreVote. Only elections for silence begin with it: hand-overs and successions never wait here.
func (c *candidacy) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !c.hasVote() || !c.staysUnheard() {
		return nil
	}
	err := c.Transport.RequestPreVote(id, target, args, resp)
	resp.Granted = resp.Granted && c.hasVote()
	return err
}

// hasVote is asked before a request, and again after it: the handshake of its connection may have shown that this member's data is old.
func (c *candidacy) hasVote() bool {
	select {
	case <-c.n.started:
		return c.n.dataState() == dataComplete && slices.Contains(c.n.voters(), raft.ServerID(c.n.cfg.ID))
	case <-c.n.stopped:
		return false
	}
}

// staysUnheard waits for the grace that this member's own stalls call for, and says whether nobody was heard meanwhile.
func (c *candidacy) staysUnheard() bool {
	n := c.n
	contact := n.raft.LastContact()
	if deposed := n.deposed.Load(); contact.IsZero() || deposed != nil && contact.Equal(*deposed) {
		// There is nobody to wait for: it knows of no leader, or is the one for whom the others wait.
		return true
	}
	missed := c.missedAt(contact)
	for n.raft.LastContact().Equal(contact) {
		if grace := c.stalls.grace(n.cfg.Clock.Elapsed()); c.stalls.awake()-missed >= grace {
			return true
		}
		if !n.pause(n.ctx, c.stalls.interval) {
			break
		}
	}
	return false
}

// missedAt gives all rounds of one silence the same beginning, so that the grace is given once.
func (c *candidacy) missedAt(contact time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if contact.After(c.contact) {
		c.contact, c.missed = contact, c.stalls.awake()
	}
	return c.missed
}
