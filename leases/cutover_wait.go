package leases

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/mutant"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
)

// proposeGated commits a cutover, or another command that makes what holders of gate leases know of
// a partition wrong: first nobody may hold one on it.
func (n *Node) proposeGated(ctx context.Context, cmd *logv1.Command, partition string) (*logv1.Outcome, error) {
	t := n.leading()
	if t == nil {
		return nil, &node.Error{Op: "propose", Kind: node.NotLeader}
	}
	began := n.clock.Elapsed()
	err := t.gates.close(ctx, t.Context().Done(), t, n.clock, partition)
	n.gateWait.Observe(n.clock.Elapsed() - began)
	if err != nil {
		return nil, err
	}
	cmd = proto.CloneOf(cmd)
	fsm.GatesClosed(cmd, true)
	if c := cmd.GetCompleteMigration(); c != nil {
		c.Drained = t.gates.drained(stateOf(t), partition)
	}
	// The gates stay closed for as long as the fate of the command is open. Where it never becomes
	// known, the leadership is over, and its gates with it.
	outcome, err := t.ProposeInTerm(ctx, cmd, func() { t.gates.open(partition) })
	if outcome.GetRefusal().GetReason() == fsm.ReasonGatesNotClosed {
		return nil, &node.Error{Op: "propose", Kind: node.NotLeader, Err: fsm.RefusalOf(outcome)}
	}
	return outcome, err
}

// pending is a holder that had a lease when gates were closed.
type pending struct {
	*holder
	// need is the grant that must be void, unless end has come.
	need uint64
	end  time.Duration
}

// close closes the gates of a partition, and waits until nobody can hold a lease that was granted before. After an error they are as they were.
func (b *gateLeases) close(ctx context.Context, deposed <-chan struct{}, m source, clock node.Clock, partition string) error {
	const op = "propose"
	select {
	case b.slots <- struct{}{}:
	case <-deposed:
		return &node.Error{Op: op, Kind: node.NotLeader}
	case <-ctx.Done():
		return &node.Error{Op: op, Kind: node.Deadline, Err: ctx.Err()}
	}
	waiting := b.shut(partition, clock.Elapsed())
	for {
		left, cleared := b.left(waiting, m, clock.Elapsed())
		if left <= 0 || mutant.OpenGates {
			return nil
		}
		timer := time.NewTimer(left)
		select {
		case <-timer.C:
			continue
		case <-cleared:
			timer.Stop()
			continue
		case <-deposed:
			timer.Stop()
			b.open(partition)
			return &node.Error{Op: op, Kind: node.NotLeader}
		case <-ctx.Done():
			timer.Stop()
			b.open(partition)
			return &node.Error{Op: op, Kind: node.Deadline, Err: ctx.Err()}
		}
	}
}

// shut closes the gates of a partition for all grants to come, and returns who may hold an older one.
func (b *gateLeases) shut(partition string, now time.Duration) (waiting []pending) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed[partition]++
	b.version++
	for _, h := range b.holders {
		if h.end > now && h.void < h.grant {
			waiting = append(waiting, pending{holder: h, need: h.grant, end: h.end})
		}
	}
	b.news.Wake()
	return waiting
}

// left is how long it takes at most until no lease of those is in use any more, and none of an earlier leader's; cleared is closed when it may have
// become less.
func (b *gateLeases) left(waiting []pending, m source, now time.Duration) (left time.Duration, cleared <-chan struct{}) {
	left = b.unknown(stateOf(m)) - now
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, w := range waiting {
		if w.void < w.need {
			left = max(left, w.end-now)
		}
	}
	return left, b.cleared.Wait()
}

// unknown is until when a lease of an earlier leader may be in use.
func (b *gateLeases) unknown(state *fsm.State) time.Duration {
	longest := max(b.earlier, gateEnd(state.LongestGateTTL()))
	if since, ever := state.InstancesGone(); state.InstanceCount() == 0 && (!ever || since > longest) {
		// Leases are granted to registered instances alone, and none was for as long as one lasts.
		return 0
	}
	return b.opened + longest
}

// open opens the gates of a partition again, for one of the commands that closed them.
func (b *gateLeases) open(partition string) {
	b.mu.Lock()
	if b.closed[partition]--; b.closed[partition] == 0 {
		delete(b.closed, partition)
	}
	b.version++
	b.news.Wake()
	b.mu.Unlock()
	<-b.slots
}

// drained says whether every registered instance has reported that nothing of before a partition's cutover is in flight. Where none is registered nobody
// can say so.
func (b *gateLeases) drained(state *fsm.State, partition string) bool {
	p, r := state.Partition(partition)
	if r != nil || p.GetMigration().GetCutoverEpoch() == 0 || !lostWritesEnded(state, p.GetMigration().GetDrainBarrier().AsDuration()) {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	sessions := state.InstanceSessions()
	for _, who := range sessions {
		if h := b.holders[who]; h == nil || h.drained[partition] != p.GetMigration().GetCutoverEpoch() {
			return false
		}
	}
	return len(sessions) > 0
}
