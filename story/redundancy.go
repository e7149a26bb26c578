package story

import (
	"fmt"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

func (v *Line) tellLease(l *quoratev1.ApplyLease, text string, t Tone) {
	v.Set, v.Server, v.Text, v.Tone = l.GetSet(), l.GetKey().GetServer(), fmt.Sprintf("%s, generation %d", text, l.GetKey().GetGeneration()), t
	if outcome := l.GetOutcome(); outcome != "" {
		if v.Notes = append(v.Notes, "outcome: "+outcome); outcome != "ok" {
			v.Tone = Bad
		}
	}
	if l.GetReason() != "" {
		v.Notes = append(v.Notes, l.GetReason())
	}
}

func (v *Line) tellMaintenance(m *quoratev1.Maintenance) {
	v.Server, v.Text, v.Tone = m.GetServer(), "maintenance ended", Good
	if m.GetActive() {
		v.Text, v.Tone = "in maintenance", Off
	}
	v.note(m.GetReason())
}

func (v *Line) tellDrift(d *quoratev1.SourceDrift) {
	v.Set, v.Tone = d.GetSet(), Warn
	v.Text = fmt.Sprintf("source %s differs between %s and %s", d.GetSource(), d.GetA(), d.GetB())
	if d.GetDifferences() == 0 {
		v.Text, v.Tone = fmt.Sprintf("source %s is the same at %s and %s", d.GetSource(), d.GetA(), d.GetB()), Good
	}
	v.note(d.GetExample())
}

func (v *Line) tellRollout(r *quoratev1.Rollout) {
	applied := 0
	for _, server := range r.GetServers() {
		if server.GetState() == quoratev1.ApplyState_APPLY_STATE_APPLIED {
			applied++
		}
		note := server.GetServer() + " " + stateWord(server.GetState(), "APPLY_STATE_")
		if server.GetOutcome() != "" && server.GetOutcome() != "ok" {
			note += ": " + server.GetOutcome()
		}
		v.note(note)
	}
	v.Set = r.GetSet()
	v.Text = fmt.Sprintf("roll-out of generation %d %s: %d of %d applied", r.GetGeneration(), stateWord(r.GetState(), "ROLLOUT_STATE_"), applied, len(r.GetServers()))
	switch r.GetState() {
	case quoratev1.RolloutState_ROLLOUT_STATE_RUNNING:
		v.Tone = Warn
	case quoratev1.RolloutState_ROLLOUT_STATE_STOPPED:
		v.Tone = Bad
	case quoratev1.RolloutState_ROLLOUT_STATE_DONE:
		v.Tone = Good
	}
}

// stateWord is the name of a value of an enum, without its prefix.
func stateWord(state fmt.Stringer, prefix string) string {
	if word, ok := strings.CutPrefix(state.String(), prefix); ok && word != "UNSPECIFIED" {
		return strings.ToLower(word)
	}
	return "unknown"
}

// healthy is the least ServiceLevel of the Healthy range (OPC 10000-4 §6.6.2.4.2).
const healthy = 200

func (v *Line) tellLevel(c *quoratev1.LevelChange) {
	v.Set, v.Server, v.Notes, v.Tone = c.GetSet(), c.GetServer(), c.GetReasons(), Standby
	v.Text = fmt.Sprintf("level %d → %d %s", c.GetBefore(), c.GetAfter(), c.GetBand())
	switch {
	case c.GetAfter() >= healthy:
		v.Tone = Good
	case c.GetBefore() >= healthy:
		v.Tone = Warn
	}
}
