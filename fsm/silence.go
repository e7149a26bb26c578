package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// MaxSilences is how many silences are kept of each member, and how many times without a quorum.
const MaxSilences = 256

// WholeGroup stands in the place of a member for the times without a quorum.
const WholeGroup = ""

const silenceSection = 34

// silences holds when members did not answer, as leaders recorded it. Like the history of levels it is for people, and decides
// nothing.
type silences struct {
	kept tree.Map[levelKey, *quoratev1.Silence]
}

var silenceResource = resource{
	name:   "silence",
	create: func(s *State) { s.silences.kept = tree.New[levelKey, *quoratev1.Silence](levelKey.compare) },
	share:  func(from, to *State) { to.silences.kept = from.silences.kept.Snapshot() },
	commands: []command{
		ownCommand(AlarmVersion, (*application).beginSilence),
		ownCommand(AlarmVersion, (*application).endSilence),
		ownCommand(AlarmVersion, (*application).recordQuorumLoss),
	},
	records: []record{
		recordsIn(func(s *State) *tree.Map[levelKey, *quoratev1.Silence] { return &s.silences.kept }, silenceKey),
	},
	digest: func(s *State, d *digester) { digestSection(d, silenceSection, &s.silences.kept) },
	check:  (*State).checkSilences,
}

func silenceKey(v *quoratev1.Silence) levelKey { return levelKey{v.GetMember(), v.GetNumber()} }

// beginSilence notes that a member has stopped answering, unless that is known.
func (a *application) beginSilence(c *logv1.BeginSilence) (*logv1.Outcome, *Refusal) {
	_, unknown := a.present("member", c.GetMember())
	if r := firstRefusal(unknown, checkSilenceTime("since", c.GetSince())); r != nil {
		return nil, r
	}
	if _, silent := a.Silent(c.GetMember()); !silent {
		begun := a.silences.add(c.GetMember(), c.GetSince(), nil)
		a.emit(&quoratev1.Event{Body: &quoratev1.Event_MemberSilent{MemberSilent: begun}})
	}
	return done(), nil
}

// endSilence notes that a member is back, if it was silent.
func (a *application) endSilence(c *logv1.EndSilence) (*logv1.Outcome, *Refusal) {
	_, unknown := a.present("member", c.GetMember())
	if r := firstRefusal(unknown, checkSilenceTime("until", c.GetUntil())); r != nil {
		return nil, r
	}
	if open, silent := a.Silent(c.GetMember()); silent {
		ended := proto.CloneOf(open)
		ended.Until, ended.Relapses = notBefore(open.GetSince(), c.GetUntil()), c.GetRelapses()
		a.silences.kept.Set(silenceKey(ended), ended)
		a.emit(&quoratev1.Event{Body: &quoratev1.Event_MemberBack{MemberBack: ended}})
	}
	return done(), nil
}

// recordQuorumLoss notes a time without a quorum. One that begins with the last is that one again.
func (a *application) recordQuorumLoss(c *logv1.RecordQuorumLoss) (*logv1.Outcome, *Refusal) {
	if r := firstRefusal(checkSilenceTime("since", c.GetSince()), checkSilenceTime("until", c.GetUntil())); r != nil {
		return nil, r
	}
	if last := a.silences.last(WholeGroup); last == nil || compareTimes(last.GetSince(), c.GetSince()) != 0 {
		lost := a.silences.add(WholeGroup, c.GetSince(), notBefore(c.GetSince(), c.GetUntil()))
		a.emit(&quoratev1.Event{Body: &quoratev1.Event_QuorumBack{QuorumBack: lost}})
	}
	return done(), nil
}

func checkSilenceTime(field string, t *timestamppb.Timestamp) *Refusal {
	if !t.IsValid() {
		return invalid(ReasonInvalidTime, field, "it must lie in the years 1 to 9999")
	}
	return nil
}

func compareTimes(a, b *timestamppb.Timestamp) int {
	return cmp.Or(cmp.Compare(a.GetSeconds(), b.GetSeconds()), cmp.Compare(a.GetNanos(), b.GetNanos()))
}

// notBefore returns a copy of the later time: the clocks of two leaders may differ.
func notBefore(least, t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if compareTimes(t, least) < 0 {
		return copyTime(least)
	}
	return copyTime(t)
}

// add keeps the next silence of a member, in place of the oldest if there is no room.
func (l *silences) add(member string, since, until *timestamppb.Timestamp) *quoratev1.Silence {
	v := &quoratev1.Silence{Member: member, Number: l.last(member).GetNumber() + 1, Since: copyTime(since), Until: until}
	l.kept.Set(silenceKey(v), v)
	if v.GetNumber() > MaxSilences {
		l.kept.Delete(levelKey{member, v.GetNumber() - MaxSilences})
	}
	return v
}

// last returns the newest silence of a member, nil if there is none.
func (l *silences) last(member string) *quoratev1.Silence {
	if found := newestOf(&l.kept, member, 1); len(found) > 0 {
		return found[0]
	}
	return nil
}

// forget drops the silences of a member.
func (l *silences) forget(member string) {
	for _, v := range newestOf(&l.kept, member, MaxSilences) {
		l.kept.Delete(silenceKey(v))
	}
}

// Silent returns the silence of a member that is not yet back.
func (s *State) Silent(member string) (*quoratev1.Silence, bool) {
	if last := s.silences.last(member); last != nil && last.GetUntil() == nil {
		return last, true
	}
	return nil, false
}

// Silences returns the last silences of these members, at most limit of each: the one that began last is first.
func (s *State) Silences(limit int, members ...string) []*quoratev1.Silence {
	var all []*quoratev1.Silence
	for _, member := range members {
		all = append(all, newestOf(&s.silences.kept, member, limit)...)
	}
	slices.SortStableFunc(all, func(a, b *quoratev1.Silence) int { return compareTimes(b.GetSince(), a.GetSince()) })
	return all
}

// KeptSince returns the time from which the changes of level and the silences of these members are all kept; nil if none had to
// make room.
func (s *State) KeptSince(members ...string) (since *timestamppb.Timestamp) {
	later := func(t *timestamppb.Timestamp) {
		if since == nil || compareTimes(t, since) > 0 {
			since = t
		}
	}
	for _, member := range members {
		if kept := s.levels.of(member, MaxLevelChanges); len(kept) == MaxLevelChanges && kept[len(kept)-1].GetNumber() > 1 {
			later(kept[len(kept)-1].GetAt())
		}
		if kept := newestOf(&s.silences.kept, member, MaxSilences); len(kept) > 0 && kept[len(kept)-1].GetNumber() > 1 {
			later(kept[len(kept)-1].GetSince())
		}
	}
	return since
}

// checkSilences is the invariant of the silences.
func (s *State) checkSilences() error {
	for key, v := range s.silences.kept.All() {
		last := s.silences.last(key.server)
		_, known := s.Member(key.server)
		switch {
		case key != silenceKey(v) || key.number == 0 || last.GetNumber()-key.number >= MaxSilences:
			return fmt.Errorf("silence %d of %q is misplaced, or too old to be kept", key.number, key.server)
		case !known && key.server != WholeGroup:
			return fmt.Errorf("%q, whose silences are kept, is no member", key.server)
		case !v.GetSince().IsValid(), v.GetUntil() != nil && (!v.GetUntil().IsValid() || compareTimes(v.GetUntil(), v.GetSince()) < 0):
			return fmt.Errorf("silence %d of %q has no valid times", key.number, key.server)
		case v.GetUntil() == nil && (v != last || key.server == WholeGroup):
			return fmt.Errorf("silence %d of %q has no end", key.number, key.server)
		}
	}
	return nil
}
