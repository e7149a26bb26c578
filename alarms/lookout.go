package alarms

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/advice"
	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// lostAfter is the age of the last contact with a leader from which on a member asks the others.
	lostAfter = advice.Silence
	// turn is how long a member leaves to each one before it, to tell people that there is no leader.
	turn = 15 * time.Second
)

// lookout raises the alarm that there is no leader. Members that reach each other take turns by
// their ids, and one keeps quiet once another has told somebody, or still has a leader. Those that
// don't reach each other can't agree, and each speaks.
type lookout struct {
	*watcher
	// told says that another member has spoken since the leader was lost.
	told bool
}

func (l *lookout) look(ctx context.Context) {
	var troubles []advice.Trouble
	var members []*quoratev1.Member
	if len(l.Config.Receivers) > 0 && l.group.QuorumContact() > lostAfter {
		o, ok := l.overview(ctx)
		if !ok {
			return
		}
		troubles, members = withoutLeader(advice.Troubles(o, l.Now())), o.GetMembers()
	}
	l.note(troubles)
	l.clear(ctx, func(*quoratev1.AlarmCause) bool { return len(troubles) > 0 })
	before, led, belongs := 0, false, false
	for _, m := range members {
		switch {
		case m.GetId() == l.Member:
			// One that waits to be taken into a group has lost nothing.
			belongs = m.GetSuffrage() != quoratev1.Suffrage_SUFFRAGE_UNSPECIFIED
		case m.GetReachable():
			l.told = l.told || m.GetToldNoLeader()
			led = led || m.GetLeaderContactAge().AsDuration() <= lostAfter
			if m.GetId() < l.Member {
				before++
			}
		}
	}
	l.told = l.told && len(troubles) > 0
	if belongs && !led && (!l.told || l.ToldNoLeader()) {
		l.raise(ctx, troubles, time.Duration(before)*turn)
	}
}

// withoutLeader returns that there is no leader as the cause of all else, which nobody else can tell of now; nothing if there is one.
func withoutLeader(troubles []advice.Trouble) []advice.Trouble {
	i := slices.IndexFunc(troubles, isNoLeader)
	if i < 0 {
		return nil
	}
	for j := range troubles {
		troubles[j].Cause = troubles[i].Key
	}
	troubles[i].Cause = ""
	return troubles
}

// ToldNoLeader says whether this member has told somebody that it has no leader, or will when quiet hours end.
func (a *Alarms) ToldNoLeader() bool {
	return slices.ContainsFunc(a.own.state().Alarms(), func(alarm *quoratev1.Alarm) bool {
		return slices.ContainsFunc(alarm.GetDeliveries(), func(d *quoratev1.AlarmDelivery) bool {
			return d.GetState() == fsm.DeliverySent || d.GetState() == fsm.DeliveryHeld
		})
	})
}

// Own returns the alarms that this member raised for want of a leader.
func (a *Alarms) Own() []*quoratev1.Alarm {
	all := a.own.state().Alarms()
	for i := range all {
		all[i] = proto.CloneOf(all[i])
		all[i].Member = a.Member
	}
	return all
}

// ownBook is a state machine of one member's own, which holds nothing but alarms.
type ownBook struct {
	config *Config
	latest atomic.Pointer[fsm.State]

	mu      sync.Mutex
	machine *fsm.State
}

func newOwnBook(config *Config) *ownBook {
	b := &ownBook{config: config, machine: fsm.New()}
	if len(config.Kept) > 0 {
		if kept, err := fsm.Restore(bytes.NewReader(config.Kept)); err == nil {
			b.machine = kept
		} else {
			config.Logger.Warn("this member's own alarms can't be read, and are forgotten", "error", err)
		}
	}
	b.latest.Store(b.machine.Snapshot())
	return b
}

func (b *ownBook) state() *fsm.State { return b.latest.Load() }

func (b *ownBook) confirm(context.Context) error { return nil }

func (b *ownBook) write(_ context.Context, cmd *logv1.Command) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	cmd.WallTime = timestamppb.New(b.config.Now())
	outcomes, _, err := b.machine.ApplyEntry(b.machine.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{cmd}})
	if err != nil {
		return err
	}
	if refusal := fsm.RefusalOf(outcomes[0]); refusal != nil {
		return refusal
	}
	b.latest.Store(b.machine.Snapshot())
	var kept bytes.Buffer
	if _, err = b.machine.WriteTo(&kept); err == nil {
		err = b.config.Keep(kept.Bytes())
	}
	if err != nil {
		// A disk that is full may be the very trouble, so the alarm goes out all the same.
		b.config.Logger.Warn("this member's own alarms are not saved: a restart would forget them", "error", err)
	}
	return nil
}
