package advice

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// lostSource returns nil unless the member fails to reach that source.
func lostSource(m *quoratev1.Member, id string) *quoratev1.SourceState {
	for _, state := range m.GetLostSources() {
		if state.GetSource() == id {
			return state
		}
	}
	return nil
}

func sourceKey(set *quoratev1.RedundantSet, source *quoratev1.Source) string {
	return key(SourceLost, set.GetId()+"/"+source.GetId())
}

// earlier takes a zero time for none.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// sourceTroubles has one for each source that some server of the set fails to reach.
func (g *group) sourceTroubles(set *quoratev1.RedundantSet) (all []Trouble) {
	for _, source := range set.GetSources() {
		id := source.GetId()
		t := Trouble{Key: sourceKey(set, source), Kind: SourceLost, Severity: Warning, Set: set.GetId(), Subject: id, Title: "Source " + id + " of " + set.GetId() + " is lost"}
		var lost, others []string
		var first *quoratev1.SourceState
		for _, s := range set.GetServers() {
			if state := lostSource(g.members[s.GetMember()], id); state != nil {
				lost, first, t.Since = append(lost, s.GetMember()), cmp.Or(first, state), earlier(t.Since, timeOf(state.GetSince()))
			} else if !g.silent(s.GetMember()) {
				others = append(others, s.GetMember())
			}
		}
		if first == nil {
			continue
		}
		t.Text = sentence(fmt.Sprintf("%s can't reach it at %s: %s", names(lost), first.GetUrl(), cmp.Or(first.GetError(), "no answer")))
		step := "Mend the way from " + names(lost) + " to it."
		if len(others) == 0 {
			t.Severity, step = Critical, "Start that OPC UA server, or mend the way to it."
			t.Text += " No server has live values of its tags, so changing the server does not help."
		} else {
			t.Text += " " + names(others) + plural(len(others), " has", " have") + " not lost it."
		}
		t.Next = []Step{{Text: step + " Servers connect again by themselves.", Command: "quorate source check " + id}}
		all = append(all, t)
	}
	return all
}

func (g *group) adapterTroubles() (all []Trouble) {
	for _, a := range g.GetConcerns().GetAdapters() {
		name, d := a.GetName(), a.GetDevices()
		total := d.GetNone() + d.GetPoor() + d.GetPartial() + d.GetComplete()
		t := Trouble{Kind: AdapterDown, Subject: name}
		if a.GetState() == quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE {
			t.Severity, t.Title, t.Since = Critical, "Adapter "+name+" is unavailable", timeOf(a.GetSince())
			t.Text = fmt.Sprintf("%s All its devices (%d) are at NONE.", sentence(cmp.Or(a.GetUnreachable(), "It has stopped confirming its devices")), total)
			t.Next = []Step{
				{Text: "Start the adapter, or mend the way to it."},
				{Text: "If it is meant to be away, say for how long.", Command: "quorate adapter away " + name + " --for 1h"},
			}
		} else {
			t.Severity, t.Title = Warning, "Adapter "+name+" is suspect"
			t.Text = fmt.Sprintf("Too many of its devices failed at once: %d of %d are at NONE. It stays suspect until it answers an audit.", d.GetNone(), total)
			t.Next = []Step{{Text: "Look at what those devices share, such as a switch.", Command: "quorate device list --adapter " + name + " --level NONE"}}
		}
		all = append(all, t)
	}
	return all
}

// originTroubles has one for each origin that a member finds unhealthy, or that only silent members reach.
func (g *group) originTroubles() (all []Trouble) {
	finders, found := map[string][]string{}, map[string]*quoratev1.OriginHealth{}
	for _, m := range g.GetMembers() {
		for _, h := range m.GetUnhealthyOrigins() {
			// Who reads it itself knows best why it fails.
			if finders[h.GetOrigin()] = append(finders[h.GetOrigin()], m.GetId()); found[h.GetOrigin()] == nil || !h.GetRelayed() {
				found[h.GetOrigin()] = h
			}
		}
	}
	cutOff := func(o *quoratev1.Origin) bool {
		return len(o.GetMembers()) > 0 && !slices.ContainsFunc(o.GetMembers(), func(id string) bool { return !g.silent(id) })
	}
	well := map[string][]string{}
	for _, o := range g.GetConcerns().GetOrigins() {
		if place := cmp.Or(o.GetPlace(), "/"); found[o.GetId()] == nil && !cutOff(o) {
			well[place] = append(well[place], o.GetId())
		}
	}
	for _, o := range g.GetConcerns().GetOrigins() {
		id, place := o.GetId(), cmp.Or(o.GetPlace(), "/")
		t := Trouble{Kind: OriginDown, Severity: Warning, Subject: id, Title: "Origin " + id + " can't be read"}
		switch h := found[id]; {
		case cutOff(o):
			t.Cause, t.Text = g.troubleOf(o.GetMembers()[0]), "It is reached only through "+names(o.GetMembers())+"."
		case h != nil:
			t.Since, t.Text = timeOf(h.GetSince()), sentence("It fails at "+names(finders[id])+": "+cmp.Or(h.GetError(), "no answer"))
			t.Next = []Step{{Text: "Mend that storage, and have it checked at once.", Command: "quorate origin check " + id}}
		default:
			continue
		}
		if others := well[place]; len(others) > 0 {
			t.Text += " Files are read from " + names(others) + "."
		} else {
			t.Text += " No other origin at " + place + " works: only cached files are served, as stale."
		}
		all = append(all, t)
	}
	return all
}

// migrationTroubles is one for all that are stuck, since one program that died leaves many.
func (g *group) migrationTroubles() []Trouble {
	p, stuck := g.GetConcerns().GetLongestStuck(), g.GetConcerns().GetStuckMigrations()
	if p == nil {
		return nil
	}
	id, m := p.GetId(), p.GetMigration()
	t := Trouble{
		Key: key(MigrationStuck, ""), Kind: MigrationStuck, Severity: Critical, Subject: id, Since: timeOf(m.GetCutoverAt()),
		Title: "The migration of " + id + " is stuck in Cutover",
		Text:  "Nobody can write to " + id + ". Its drain barrier has passed, and nobody has completed it.",
		Next: []Step{
			{Text: "If all data was copied, complete it: writes go on at " + m.GetTo() + " at once.", Action: Complete, Partition: id, Command: "quorate partition complete " + id},
			{Text: "If not, abort it: writes go on at " + m.GetFrom() + " at once.", Action: Abort, Partition: id, Command: "quorate partition abort " + id},
		},
	}
	if stuck > 1 {
		t.Title = fmt.Sprintf("%d migrations are stuck in Cutover", stuck)
		t.Text = "Nobody can write to their partitions. Their drain barriers have passed, and nobody has completed them. The first is that of " + id + "."
		t.Next = append(t.Next, Step{Text: "Look at the others.", Command: "quorate partition migrations"})
	}
	return []Trouble{t}
}
