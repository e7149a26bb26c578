package blind

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// Fault is what happens to the Primary.
type Fault string

// The faults: SIGKILL, a cable that is cut behind the switch, SIGSTOP, and maintenance.
const (
	Kill  Fault = "kill"
	Cut   Fault = "cut"
	Pause Fault = "pause"
	Drain Fault = "drain"
)

// Faults are all of them.
var Faults = []Fault{Kill, Cut, Pause, Drain}

// Round is one fail-over, with its times from the fault on.
type Round struct {
	// Moved is when the Backup had the address.
	Moved time.Duration
	// Gaps are when each Client had a new number from it.
	Gaps [clients]time.Duration
}

// Tally is what was seen since Open, also while the Primary came back.
type Tally struct {
	Counts [clients]Count
	// TwoHolders is how often both servers were seen with the address, of Looks.
	TwoHolders, Looks int
	// Crossed is how many of Segments with data came from one server after the other had begun.
	Crossed, Segments int
}

// Round does something to the Primary, which leads the group then or doesn't, and undoes it once the
// clients get values from the Backup. It returns when they get them from the Primary again.
func (s *Site) Round(ctx context.Context, fault Fault, leads bool) (r Round, err error) {
	if err := s.lead(ctx, leads); err != nil {
		return r, err
	}
	began := time.Now()
	if err := s.inflict(ctx, fault, true); err != nil {
		return r, err
	}
	for kind, c := range s.clients {
		if err := await(ctx, fmt.Sprintf("the %s client has a value after the %s", Client(kind), fault), func(ctx context.Context) error {
			p, err := c.ask(ctx)
			i := slices.IndexFunc(p.Returns, func(at int64) bool { return at > began.UnixMilli() })
			if i < 0 {
				return errors.Join(errors.New("it has none"), err)
			}
			r.Gaps[kind] = time.UnixMilli(p.Returns[i]).Sub(began)
			return nil
		}); err != nil {
			return r, err
		}
	}
	if r.Moved = s.watch.backupSince().Sub(began); r.Moved < 0 {
		return r, fmt.Errorf("after the %s the clients have values, and the Backup has not got the address", fault)
	}
	if err := errors.Join(s.flow(ctx), s.inflict(ctx, fault, false)); err != nil {
		return r, err
	}
	return r, s.settle(ctx)
}

// lead makes the Primary the leader, or else the member that is in no set.
func (s *Site) lead(ctx context.Context, primary bool) error {
	leader := s.members[2].id
	if primary {
		leader = s.members[0].id
	}
	members, moved := quoratev1.NewMemberServiceClient(s.group), false
	if err := await(ctx, leader+" leads", func(ctx context.Context) error {
		list, err := members.ListMembers(ctx, &quoratev1.ListMembersRequest{})
		if slices.ContainsFunc(list.GetMembers(), func(m *quoratev1.Member) bool { return m.GetLeader() && m.GetId() == leader }) {
			return nil
		}
		moved = true
		_, refused := members.TransferLeadership(ctx, &quoratev1.TransferLeadershipRequest{To: leader})
		return errors.Join(errors.New("it doesn't"), err, refused)
	}); err != nil || !moved {
		return err
	}
	return s.settle(ctx)
}

// inflict begins a fault, or ends it.
func (s *Site) inflict(ctx context.Context, fault Fault, begin bool) error {
	primary := s.members[0]
	switch {
	case fault == Kill && begin:
		return primary.cmd.Process.Kill()
	case fault == Kill:
		_ = primary.cmd.Wait() // It was killed.
		// The source would feed its subscription for another minute, and kills come every few seconds:
		// with a dozen of those it does nothing else.
		return errors.Join(s.source.Do(nil, "forget"), s.serve(primary))
	case fault == Cut && begin:
		return primary.host.Cut()
	case fault == Cut:
		return primary.host.Heal()
	case fault == Pause && begin:
		return primary.cmd.Process.Signal(syscall.SIGSTOP)
	case fault == Pause:
		return primary.cmd.Process.Signal(syscall.SIGCONT)
	case fault == Drain:
		request := &quoratev1.SetMaintenanceRequest{RequestId: s.requestID(), Server: primary.id, Active: begin}
		return await(ctx, "maintenance is set", func(ctx context.Context) error {
			_, err := quoratev1.NewMaintenanceServiceClient(s.group).SetMaintenance(ctx, request)
			return err
		})
	}
	return fmt.Errorf("%q is none of the faults %v", fault, Faults)
}

// Tally returns what was seen so far.
func (s *Site) Tally(ctx context.Context) (Tally, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	tally, err := s.watch.tally()
	for kind, c := range s.clients {
		p, failed := c.ask(ctx)
		tally.Counts[kind], err = p.Count, errors.Join(err, failed)
	}
	return tally, err
}
