package silence

import (
	"maps"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
)

// A line that flaps must not fill the log. Of the silences of a member within flapWindow, the first
// freeSilences end when it answers. Each further one ends only when it has answered for firstProof,
// for twice that, and so on up to maxProof; what it misses meanwhile belongs to the same silence.
const (
	flapWindow   = time.Hour
	freeSilences = 3
	firstProof   = 15 * time.Second
	maxProof     = 16 * time.Minute
)

// term is what one leadership knows. Its times are readings of the member's clock.
type term struct {
	*Recorder
	leadership *node.Leadership
	// before is the last contact before this term: whoever is not heard in it has been silent since then.
	before time.Duration
	// loss is the time without a quorum before this term, until it is recorded.
	loss  *logv1.RecordQuorumLoss
	lines map[string]*line
}

// line is what the leader has heard of one member.
type line struct {
	// heard is its last answer.
	heard time.Duration
	// missed counts the looks since then. Time would not do: the leader itself may have stood still.
	missed int
	// answering says that it has answered without a silence since back.
	answering bool
	back      time.Duration
	relapses  uint32
}

func (r *Recorder) newTerm(l *node.Leadership) *term {
	t := &term{Recorder: r, leadership: l, before: l.Opened()}
	state, _ := l.State()
	contact, ever := r.lastContact()
	// The others may have gone on without this member. They have then recorded that, if they could.
	_, away := state.Silent(state.Leader())
	if ever && !away && state.CommandVersion() >= fsm.AlarmVersion {
		t.before = min(r.corrected(contact, state), l.Opened())
	}
	if l.Opened()-t.before >= r.least {
		t.loss = &logv1.RecordQuorumLoss{Since: t.stamp(t.before), Until: t.stamp(l.Opened())}
	}
	r.note(l.Opened())
	t.lines = map[string]*line{}
	for _, m := range state.Members() {
		t.lines[m.GetId()] = &line{heard: t.before}
	}
	return t
}

// look proposes where the state differs from what was heard. What fails comes again with the next look.
func (t *term) look() {
	state, _ := t.leadership.State()
	t.listenTo(state)
	if state.CommandVersion() < fsm.AlarmVersion {
		return
	}
	if t.loss != nil && t.leadership.ProposeOwn(&logv1.Command{Body: &logv1.Command_RecordQuorumLoss{RecordQuorumLoss: t.loss}}) {
		t.logger.Warn("the group had no quorum", "since", t.loss.GetSince().AsTime(), "until", t.loss.GetUntil().AsTime())
		t.loss = nil
	}
	for _, m := range state.Members() {
		if l := t.lines[m.GetId()]; l != nil {
			t.record(state, m.GetId(), l)
		}
	}
}

// listenTo brings the lines to the members of a state up to date.
func (t *term) listenTo(state *fsm.State) {
	maps.DeleteFunc(t.lines, func(id string, _ *line) bool {
		m, _ := state.Member(id)
		return fsm.Departed(m)
	})
	for _, m := range state.Members() {
		if fsm.Departed(m) {
			continue
		}
		l := t.lines[m.GetId()]
		if l == nil {
			l = &line{heard: t.clock.Elapsed()}
			t.lines[m.GetId()] = l
		}
		if heard, ok := t.leadership.Heard(m.GetId()); ok && heard > l.heard {
			if l.heard, l.missed = heard, 0; !l.answering {
				l.answering, l.back = true, heard
			}
		} else if l.missed++; l.answering && t.silent(l) {
			l.answering = false
			if _, known := state.Silent(m.GetId()); known {
				l.relapses++
			}
		}
	}
}

func (t *term) silent(l *line) bool { return time.Duration(l.missed)*lookInterval >= t.least }

// record proposes the beginning or the end of a member's silence, if one is due.
func (t *term) record(state *fsm.State, member string, l *line) {
	switch _, known := state.Silent(member); {
	case !known && t.silent(l):
		begin := &logv1.BeginSilence{Member: member, Since: t.stamp(l.heard)}
		if t.leadership.ProposeOwn(&logv1.Command{Body: &logv1.Command_BeginSilence{BeginSilence: begin}}) {
			t.logger.Warn("a member stopped answering", "silent", member, "since", begin.GetSince().AsTime())
		}
	case known && l.answering && l.heard-l.back >= t.proof(state, member):
		end := &logv1.EndSilence{Member: member, Until: t.stamp(l.back), Relapses: l.relapses}
		if t.leadership.ProposeOwn(&logv1.Command{Body: &logv1.Command_EndSilence{EndSilence: end}}) {
			t.logger.Info("a member is back", "back", member, "since", end.GetUntil().AsTime())
			l.relapses = 0
		}
	}
}

// proof is for how long a silent member has to answer to be back.
func (t *term) proof(state *fsm.State, member string) (proof time.Duration) {
	recent, from := 0, t.clock.Wall().Add(-flapWindow)
	for _, s := range state.Silences(fsm.MaxSilences, member) {
		if s.GetUntil() != nil && s.GetUntil().AsTime().Before(from) {
			break
		}
		if recent++; recent > freeSilences {
			proof = min(max(2*proof, firstProof), maxProof)
		}
	}
	return proof
}

func (t *term) stamp(reading time.Duration) *timestamppb.Timestamp {
	return timestamppb.New(t.wall(reading))
}
