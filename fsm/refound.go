package fsm

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// DefaultBump is the Refounding.Bump that covers eleven days of a thousand entries a second.
	DefaultBump = 1_000_000_000
	// MaxBump keeps revisions and epochs, after many refoundings, among the numbers that a client in JavaScript can tell apart.
	MaxBump = 1_000_000_000_000
)

// Refounding says which new group is to be made of a state.
type Refounding struct {
	GroupID string
	// Member is the only voter, at RaftAddress.
	Member, RaftAddress string
	// Bump is added to the revision and to every epoch. The former group may have gone on after this state, and clients and stores
	// remember what it told them: with more than it made changes, no number means two things.
	Bump uint64
	// Topology, unless it is nil, is published as the next generation at WallTime. It may name members that have yet to join.
	Topology *quoratev1.Topology
	WallTime *timestamppb.Timestamp
}

// Refound returns the first state of a new group that holds what this one holds, and leaves this one as it is. It is no command: the result is
// the snapshot that a new log begins with (docs/decisions/0017).
func (s *State) Refound(r Refounding) (*State, error) {
	if err := s.checkRefounding(r); err != nil {
		return nil, err
	}
	a := &application{State: s.Snapshot(), command: &logv1.Command{
		RequestId: "refound-" + r.GroupID, Actor: &quoratev1.Actor{Name: r.Member, Role: "member"}, WallTime: r.WallTime,
	}}
	a.clock.revision += r.Bump
	a.group.id, a.group.upgraded = r.GroupID, false
	a.forgetRemoved(r.Member)
	if err := a.refoundTopology(r); err != nil {
		return nil, err
	}
	a.refoundMembers(r)
	if err := a.refoundPartitions(r.Bump); err != nil {
		return nil, err
	}
	// An instance that isn't known forgets all that it remembers, and registers again. Some may be alive that this state never knew.
	a.instances = newInstances()
	a.lose(false)
	a.refoundTrail(r, s.group.id)
	if err := a.Check(); err != nil {
		return nil, err
	}
	return a.State, nil
}

func (s *State) checkRefounding(r Refounding) error {
	switch {
	case !validID(r.GroupID) || r.GroupID == s.group.id:
		return fmt.Errorf("group id: %s is no new one", quote(r.GroupID))
	case !validID(r.Member):
		return fmt.Errorf("member: %s is no member id: %s", quote(r.Member), idForm)
	case r.RaftAddress == "" || checkText("", r.RaftAddress, MaxAddressBytes) != nil:
		return fmt.Errorf("raft address: it must be a text of 1 to %d bytes", MaxAddressBytes)
	case r.Bump == 0 || r.Bump > MaxBump:
		return fmt.Errorf("bump: it must be 1 to %d", uint64(MaxBump))
	case max(s.clock.revision, s.partitions.epochFloor) > MaxEpoch-r.Bump:
		return fmt.Errorf("bump: %d would take revisions or epochs beyond the highest", r.Bump)
	}
	return nil
}

// refoundTopology publishes by the rules of any publish, with all whom the document names taken for members.
func (a *application) refoundTopology(r Refounding) error {
	if r.Topology == nil {
		return nil
	}
	for _, set := range r.Topology.GetSets() {
		for _, server := range set.GetServers() {
			if m, _ := a.Member(server.GetMember()); Departed(m) {
				a.members.byID.Set(server.GetMember(), &logv1.MemberRecord{
					Id: server.GetMember(), RaftAddress: r.RaftAddress, AdoptedGeneration: m.GetAdoptedGeneration(),
				})
			}
		}
	}
	if _, refusal := a.publish(r.Topology, 0, publishing{refounding: true}); refusal != nil {
		return refusal
	}
	return nil
}

// refoundMembers leaves one voter and no former address. Those that the topology names stay as departed, with their maintenance and
// with the generation that they adopted, by which a server knows that it has served before and must go through Recovering.
func (a *application) refoundMembers(r Refounding) {
	for _, m := range a.Members() {
		if _, _, inTopology := a.Server(m.GetId()); inTopology {
			a.members.byID.Set(m.GetId(), &logv1.MemberRecord{Id: m.GetId(), AdoptedGeneration: m.GetAdoptedGeneration()})
		} else if m.GetId() != r.Member {
			a.dropMember(m.GetId())
		}
	}
	before, _ := a.Member(r.Member)
	a.members.byID.Set(r.Member, &logv1.MemberRecord{
		Id: r.Member, RaftAddress: r.RaftAddress, Voter: true, AdoptedGeneration: before.GetAdoptedGeneration(),
	})
}

// refoundPartitions raises every epoch. Drain barriers begin anew: the former group may have aborted the cutover, and let writes in again.
func (a *application) refoundPartitions(bump uint64) error {
	a.partitions.epochFloor += bump
	before := a.partitions.byID.Snapshot()
	for id, p := range before.All() {
		if p.epoch > MaxEpoch-bump {
			return fmt.Errorf("bump: %d would take the epoch of partition %s beyond the highest", bump, id)
		}
		p.epoch, p.revision = p.epoch+bump, a.clock.revision
		if p.phase() == quoratev1.PartitionPhase_PARTITION_PHASE_CUTOVER {
			record := proto.CloneOf(p.migration.record)
			record.CutoverEpoch, record.CutoverRevision, record.BarrierBegun = p.epoch, p.revision, nil
			a.migrate(id, &p, &migration{record: record})
		}
		a.partitions.byID.Set(id, p)
	}
	return nil
}
