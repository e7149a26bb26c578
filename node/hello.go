package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// greetInterval is how often a member greets the others, and writes down how far they are.
	greetInterval = time.Second
	// helloLife is for how long a Hello is taken to say how its member is now.
	helloLife = 5 * greetInterval
)

// ErrRemoved is why a member stops that was removed from its group.
var ErrRemoved = errors.New("this member was removed from the group")

// errStranger is why members refuse each other that don't belong together.
var errStranger = errors.New("refused")

// meeting is the last handshake or greeting with a member.
type meeting struct {
	// hello is nil where the member was refused, or is of a version without the handshake.
	hello   *peerv1.Hello
	refused error
	at      time.Duration
}

// meetings holds the last meeting with each member, of maxPeers at most.
type meetings struct {
	mu   sync.Mutex
	last map[string]meeting
}

// note keeps a meeting, and returns the one before.
func (m *meetings) note(member string, now meeting) meeting {
	m.mu.Lock()
	defer m.mu.Unlock()
	before, known := m.last[member]
	if m.last == nil || !known && len(m.last) >= maxPeers {
		m.last = map[string]meeting{}
	}
	m.last[member] = now
	return before
}

// met returns the meetings of the last helloLife.
func (n *Node) met() map[string]meeting {
	n.meetings.mu.Lock()
	defer n.meetings.mu.Unlock()
	recent, now := maps.Clone(n.meetings.last), n.cfg.Clock.Elapsed()
	maps.DeleteFunc(recent, func(_ string, m meeting) bool { return now-m.at > helloLife })
	return recent
}

// hello is what this member says to another one.
func (n *Node) hello(to string) *peerv1.Hello {
	// The state comes first: a member that has data has had its group written down before.
	h := &peerv1.Hello{
		Member: n.cfg.ID, RaftAddress: n.address(), CommandVersion: n.cfg.Announce.GetCommandVersion(), DataState: n.dataState(),
		Position: n.position(), Configuration: map[string]bool{}, To: to, YourPosition: n.positions.of(to), YourRemoval: n.removedAt(to),
	}
	h.Disk, h.Founders = n.identity.get().GetDisk(), n.identity.get().GetFounders()
	h.Group, h.Upgraded = n.group()
	for _, s := range n.servers() {
		h.Configuration[string(s.ID)] = s.Suffrage == raft.Voter
	}
	return h
}

// meet takes notice of what another member says, unless it is a stranger.
func (n *Node) meet(c Caller) error {
	member, h := cmp.Or(c.Member, c.Hello.GetMember()), c.Hello
	if err := n.refuseStranger(c); err != nil {
		if before := n.meetings.note(member, meeting{refused: err, at: n.cfg.Clock.Elapsed()}); before.refused == nil {
			n.logger.Error("a stranger is refused", "error", err)
		}
		return err
	}
	if member == n.cfg.ID || n.removedAt(member) != 0 {
		return nil // One that was removed is answered, so that it hears of it, and not believed.
	}
	before := n.meetings.note(member, meeting{hello: h, at: n.cfg.Clock.Elapsed()})
	if n.isEmpty() {
		if before.hello.GetDataState() != h.GetDataState() {
			n.wakeJoin()
		}
		return nil
	}
	if _, known := n.server(member); known {
		n.positions.note(member, h.GetPosition())
	}
	// One that lags may not know that this member was added again.
	if at := h.GetYourRemoval(); at > n.identity.get().GetJoined() && (at > n.position().GetIndex() || n.removedAt(n.cfg.ID) != 0) {
		n.fail(fmt.Errorf("%w at revision %d, as %s says; to join again, empty its data directory, start it, and run `quorate member add`", ErrRemoved, at, member))
		return nil
	}
	return n.checkPosition(h.GetYourPosition(), member)
}

// refuseStranger says why this member doesn't talk to another one. Both sides come to the same answer.
func (n *Node) refuseStranger(c Caller) error {
	h := c.Hello
	group, upgraded := n.group()
	switch {
	case h == nil && group != "":
		return fmt.Errorf("%w: %q is of a version without group ids, and the group %s has one: upgrade it", errStranger, c.Member, group)
	case h == nil:
		return nil
	case c.Member != "" && h.GetMember() != c.Member:
		return fmt.Errorf("%w: %q was expected, and it is %q", errStranger, c.Member, h.GetMember())
	case h.GetTo() != "" && h.GetTo() != n.cfg.ID:
		return fmt.Errorf("%w: %q calls %q at the address of %s", errStranger, h.GetMember(), h.GetTo(), n.cfg.ID)
	case h.GetGroup() == group,
		h.GetGroup() == "" && (upgraded || isEmpty(h.GetDataState())),
		group == "" && (h.GetUpgraded() || n.isEmpty()):
		return nil
	}
	return fmt.Errorf("%w: %q is of group %q, and %s of group %q: correct the address, or empty the data directory of the one that is to join the other",
		errStranger, h.GetMember(), cmp.Or(h.GetGroup(), "without id"), n.cfg.ID, cmp.Or(group, "without id"))
}

// admit refuses a caller that is a stranger by now, or was removed.
func (n *Node) admit(c Caller) error {
	if at := n.removedAt(c.Member); at != 0 {
		return fmt.Errorf("%s was removed from the group at revision %d", c.Member, at)
	}
	return n.refuseStranger(c)
}

// removedAt returns the revision at which the replicated list says that a member was removed, and 0 if it doesn't or may be outdated: the member is in this one's
// latest configuration, or in that of one who is further. Otherwise a voter that lags would refuse for ever a leader that was added again.
func (n *Node) removedAt(id string) uint64 {
	a := n.machine.latest.Load()
	at := a.state.RemovedAt(id)
	if at == 0 {
		return 0
	}
	if _, again := n.server(id); again {
		return 0
	}
	for _, m := range n.met() {
		if _, again := m.hello.GetConfiguration()[id]; again && m.hello.GetPosition().GetIndex() > a.index {
			return 0
		}
	}
	return at
}

// greet exchanges a Hello with a member, on the connection that stands. The answer is nil from a version without them.
func (n *Node) greet(ctx context.Context, id, address string) (*peerv1.Hello, error) {
	peer, err := n.peer(id, address)
	if err != nil {
		return nil, err
	}
	resp, err := peer.Greet(ctx, &peerv1.GreetRequest{Hello: n.hello(id)})
	if err != nil && status.Code(err) != codes.Unimplemented {
		return nil, err
	}
	return resp.GetHello(), n.meet(Caller{Member: id, Hello: resp.GetHello()})
}

func (n *Node) greetAll() {
	ctx, cancel := context.WithTimeout(n.ctx, n.cfg.Timing.Confirm)
	defer cancel()
	var greeting sync.WaitGroup
	for _, s := range n.servers() {
		if string(s.ID) != n.cfg.ID {
			// Who doesn't answer is missing among the meetings.
			greeting.Go(func() { _, _ = n.greet(ctx, string(s.ID), string(s.Address)) })
			if t, ok := n.cfg.Transport.(certifying); ok && !n.moved() && t.InDoubt(string(s.ID)) {
				// Connections that stand say nothing of the next one. The transport notes how it goes.
				greeting.Go(func() { _, _ = n.cfg.Transport.Handshake(ctx, string(s.ID), string(s.Address)) })
			}
		}
	}
	greeting.Wait()
}

// runGreetings greets the other members, keeps what they said on the disk, and has the log say what this member waits for.
func (n *Node) runGreetings() {
	said := ""
	for running := true; running; {
		n.greetAll()
		n.savePositions()
		running = n.pause(n.ctx, greetInterval)
		if now := n.waitsFor(); running && now != said {
			if said = now; now != "" {
				n.logger.Warn("waiting", "for", now)
			}
		}
	}
	n.savePositions()
}
