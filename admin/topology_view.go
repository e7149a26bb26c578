package admin

import (
	"cmp"
	"net/url"
	"slices"

	quoratev1 "quorate/proto/quorate/v1"
)

// entry is a setting with what was entered for it.
type entry struct {
	setting
	Value, Problem string
	Focus          bool
}

// serverEntries are the entries of one server.
type serverEntries struct {
	Member                 string
	Primary, Silent, Focus bool
	Entries                []entry
}

// Focus is the id of the element at which the page opens: a field that is wrong, or what the button was about.
func (e *editor) Focus() string { return cmp.Or(e.firstProblem(), e.focus) }

func (e *editor) entries(prefix string, settings []setting) []entry {
	all := make([]entry, len(settings))
	for i, s := range settings {
		s.Name = prefix + s.Name
		all[i] = entry{setting: s, Value: e.Form.Get(s.Name), Problem: e.Problems[s.Name], Focus: e.Focus() == s.Name}
	}
	return all
}

// General are the entries above the servers. A set that exists keeps its name: with another it would be another set.
func (e *editor) General() []entry {
	if !e.Form.Has(newField) {
		return e.entries("", modeSettings)
	}
	name := setting{Name: idField, Label: "Name", Help: "Up to 64 of a-z, 0-9, “-”, “_” and “.”, such as line-a."}
	return e.entries("", append([]setting{name}, modeSettings...))
}

// Policies are the entries below the servers.
func (e *editor) Policies() []entry { return e.entries("", policySettings) }

// Servers are those of the form. Beside an entry that differs from what the member says of itself stands the latter.
func (e *editor) Servers() []serverEntries {
	var all []serverEntries
	for _, id := range e.Form[serverField] {
		m, said := memberOf(e.group, id), url.Values{}
		showSettings(said, ofServer(id), serverSettings, serverOf(m))
		s := serverEntries{
			Member: id, Primary: e.Form.Get(primaryField) == id, Silent: !m.GetReachable(), Focus: e.Focus() == ofServer(id),
			Entries: e.entries(ofServer(id), serverSettings),
		}
		for i, entry := range s.Entries {
			switch own := said.Get(entry.Name); {
			case own == "" && entry.Value == "":
				s.Entries[i].Help = id + " has not told it: take it from its configuration, or start it and add it again."
			case own != "" && own != entry.Value:
				s.Entries[i].Help = id + " itself says " + own
			}
		}
		all = append(all, s)
	}
	return all
}

// Free are the members that can be added to the form: none if it is full.
func (e *editor) Free() (free []*quoratev1.Member) {
	if e.YAML() || e.Full() {
		return nil
	}
	for _, m := range e.group.GetMembers() {
		if (m.GetSet() == "" || m.GetSet() == e.set() && !e.Form.Has(newField)) && !slices.Contains(e.Form[serverField], m.GetId()) {
			free = append(free, m)
		}
	}
	return free
}

// Full tells whether the form has as many servers as a set can have.
func (e *editor) Full() bool { return len(e.Form[serverField]) >= maxSetServers }

// Pane is a confirmation as the part of a page that has a title of its own.
func (*editor) Pane(c confirmation) confirmation {
	c.Title, c.Dialog = "Plan", true
	return c
}
