package advice

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// HeldUp returns the roll-outs that have stopped or wait. Each has all that helps, also what is for its cause or for the clients of its set.
func HeldUp(o *quoratev1.GetOverviewResponse, now time.Time) (held []Trouble) {
	all := Troubles(o, now)
	of := func(key string) Trouble {
		if i := slices.IndexFunc(all, func(t Trouble) bool { return t.Key == key }); i >= 0 {
			return all[i]
		}
		return Trouble{}
	}
	for _, t := range all {
		if t.Kind == RolloutStopped || t.Kind == RolloutWaits {
			t.Next = slices.Concat(of(key(NobodyHealthy, t.Set)).Next, of(t.Cause).Next, t.Next)
			t.Wait = cmp.Or(t.Wait, of(t.Cause).Wait)
			held = append(held, t)
		}
	}
	return held
}

func (g *group) rolloutTroubles() (all []Trouble) {
	for _, r := range g.unfinished() {
		left := slices.DeleteFunc(slices.Clone(r.GetServers()), func(s *quoratev1.ServerApply) bool { return s.GetState() == quoratev1.ApplyState_APPLY_STATE_APPLIED })
		if len(left) == 0 {
			continue
		}
		t := g.stopped(r, left[0])
		if r.GetState() != quoratev1.RolloutState_ROLLOUT_STATE_STOPPED {
			if t = g.waiting(r, left[0]); t.Server == "" {
				continue
			}
			t.Kind, t.Severity, t.Title = RolloutWaits, cmp.Or(t.Severity, Warning), "The roll-out in "+r.GetSet()+" waits for "+t.Server
			t.Since = later(t.Since, g.lastProgress(r))
		}
		t.Set, t.Subject = r.GetSet(), r.GetSet()
		all = append(all, t)
	}
	return all
}

func (g *group) stopped(r *quoratev1.Rollout, failed *quoratev1.ServerApply) Trouble {
	set, id := r.GetSet(), failed.GetServer()
	t := Trouble{Kind: RolloutStopped, Severity: Critical, Server: id, Title: "Roll-out stopped in " + set, Since: timeOf(failed.GetBegunAt())}
	t.Text = sentence(fmt.Sprintf("%s failed to apply generation %d: %s", id, r.GetGeneration(), cmp.Or(failed.GetOutcome(), "see its log")))
	t.Next = []Step{{Text: "Mend that, and have " + id + " apply again.", Action: Resume, Set: set, Command: "quorate apply resume " + set}}
	// A rollback may give the role of the Primary back to a server that is gone.
	if !slices.ContainsFunc(r.GetServers(), func(s *quoratev1.ServerApply) bool { return g.silent(s.GetServer()) }) {
		t.Next = append(t.Next, Step{Text: "Or give that generation up.", Action: Rollback, Set: set, Command: "quorate apply rollback " + set})
	}
	return t
}

// waiting tells for which Server a running roll-out waits in which it is the turn of next; for none, if it goes on as it should.
func (g *group) waiting(r *quoratev1.Rollout, next *quoratev1.ServerApply) Trouble {
	id, generation := next.GetServer(), fmt.Sprint("Generation ", r.GetGeneration())
	if id == r.GetHandOverFrom() {
		if heir := g.heir(r); !g.silent(heir) && g.members[heir].GetBand() != bandAuthoritative && !g.silent(id) {
			return Trouble{Server: heir, Severity: Notice, Cause: g.troubleOf(heir), Text: fmt.Sprintf("%s goes on when %s is fit to take over from %s.", generation, heir, id)}
		} else if !g.silent(id) {
			id = heir
		}
	}
	if g.silent(id) || g.led && g.members[id].GetLeaderContactAge().AsDuration() > Silence {
		t := Trouble{Server: id, Cause: g.troubleOf(id), Text: fmt.Sprintf("%s goes on when %s is back, or is taken out of the topology.", generation, id)}
		if g.silent(id) {
			t.Since = g.silentSince(id)
		}
		if len(r.GetServers()) > 1 {
			t.Next = []Step{{
				Text: "If " + id + " is gone for good, publish the set without it.", Action: EditSet, Set: r.GetSet(), Command: "quorate topology publish -f FILE",
			}}
		}
		return t
	}
	for _, lease := range g.GetLeases() {
		// The lease of an apply that is under way ends by itself, unless its server is gone.
		if holder := lease.GetKey().GetServer(); lease.GetSet() == r.GetSet() && holder != id && (!lease.GetRollout() || g.silent(holder)) {
			return Trouble{
				Server: holder, Since: timeOf(lease.GetBegunAt()), Text: fmt.Sprintf("%s goes on when the apply lease of %s has ended.", generation, holder),
				Next: []Step{{Text: "If nobody works on " + holder + " any more, end its lease.", Command: "quorate lease end " + holder}},
			}
		}
	}
	return Trouble{}
}

// heir is the Backup to which the Primary hands its role over: the first that is not in maintenance, or else the first.
func (g *group) heir(r *quoratev1.Rollout) string {
	for _, s := range r.GetServers() {
		if s.GetServer() != r.GetHandOverFrom() && !g.inMaintenance(s.GetServer()) {
			return s.GetServer()
		}
	}
	return r.GetServers()[0].GetServer()
}

// lastProgress is when a roll-out was published, or when the last of its applies began or ended; zero if that is not known.
func (g *group) lastProgress(r *quoratev1.Rollout) time.Time {
	var at time.Time
	for _, published := range g.GetConcerns().GetRolloutsPublished() {
		if published.GetSet() == r.GetSet() {
			at = timeOf(published.GetAt())
		}
	}
	for _, s := range r.GetServers() {
		if s.GetBegunAt() != nil {
			at = later(at, timeOf(s.GetBegunAt()).Add(max(s.GetEnded().AsDuration()-s.GetBegun().AsDuration(), 0)))
		}
	}
	return at
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
