package story

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"

	quoratev1 "quorate/proto/quorate/v1"
)

// mostPhrases is how many of the changes of one publish are told.
const mostPhrases = 8

func (v *Line) tellPublished(g *quoratev1.Generation, d *quoratev1.TopologyDifference) {
	v.Tone = Standby
	switch g.GetSwappedBy() {
	case "":
	case "failover":
		v.By, v.Tone = "automatic failover", Warn
	default:
		v.By = "the " + g.GetSwappedBy()
	}
	published := fmt.Sprintf("generation %d published", g.GetNumber())
	if g.GetRollbackOf() != 0 {
		published += fmt.Sprintf(", a rollback to generation %d", g.GetRollbackOf())
	}
	if d == nil {
		v.Text = published
		v.note("what it changed is no longer kept")
		return
	}
	phrases, sets := phrasesOf(d.GetChanges())
	if len(phrases) == 0 {
		v.Text = published + " without a change"
		return
	}
	v.Set, v.Text = named(sets), phrases[0]
	if more := len(phrases) - 1; more == 1 {
		v.Text += ", and 1 more change"
	} else if more > 1 {
		v.Text += fmt.Sprintf(", and %s more changes", Count(uint64(more)))
	}
	v.Notes = phrases[1:min(len(phrases), mostPhrases)]
	if len(phrases) > mostPhrases {
		v.note(fmt.Sprintf("… quorate topology diff %d %d shows all", g.GetNumber()-1, g.GetNumber()))
	}
	v.note(published)
}

// The paths of changes. Ids have no brackets; the path of a subtree may.
var (
	pathInSet   = regexp.MustCompile(`^sets\[([^\]]*)\]\.(?:(server|source)s\[([^\]]*)\]\.)?(?:policies\.)?(.*)$`)
	pathOutside = regexp.MustCompile(`^(origin|subtree)s\[(.*?)\]\.([a-z_]+(?:[.\[].*)?)$`)
)

// thing is what has fields in a topology: a set, one of its servers or sources, an origin or a subtree.
type thing struct{ set, noun, name string }

// essential is the field that a thing of each noun always has: with it the thing comes and goes.
var essential = map[string]string{"set": "mode", "server": "role", "origin": "type", "subtree": "path"}

// change is a TopologyChange with its path taken apart.
type change struct {
	thing
	field, before, after string
}

func changeOf(c *quoratev1.TopologyChange) change {
	out := change{field: c.GetPath(), before: c.GetBefore(), after: c.GetAfter()}
	if m := pathInSet.FindStringSubmatch(c.GetPath()); m != nil {
		out.thing, out.field = thing{m[1], cmp.Or(m[2], "set"), cmp.Or(m[3], m[1])}, m[4]
	} else if m := pathOutside.FindStringSubmatch(c.GetPath()); m != nil {
		out.thing, out.field = thing{noun: m[1], name: m[2]}, m[3]
	}
	return out
}

// whole tells whether the thing itself came or went.
func (c change) whole() bool {
	return c.field == essential[c.noun] && (c.before == "" || c.after == "")
}

// primaries are the Primary that a set had and the one that it has, where they differ.
type primaries struct{ before, after string }

// phrasesOf words changes, those of Primaries first, and returns the sets that they are in. Of what came or went the fields are left out.
func phrasesOf(all []*quoratev1.TopologyChange) (phrases, sets []string) {
	var changes []change
	whole, moved := map[thing]bool{}, map[string]primaries{}
	for _, raw := range all {
		c := changeOf(raw)
		changes = append(changes, c)
		whole[c.thing] = whole[c.thing] || c.whole()
		if c.set != "" && !slices.Contains(sets, c.set) {
			sets = append(sets, c.set)
		}
		if p := moved[c.set]; c.noun == "server" && c.field == "role" && c.before == "Primary" {
			moved[c.set] = primaries{c.name, p.after}
		} else if c.noun == "server" && c.field == "role" && c.after == "Primary" {
			moved[c.set] = primaries{p.before, c.name}
		}
	}
	add := func(set, phrase string) {
		if len(sets) > 1 && set != "" {
			phrase = set + ": " + phrase
		}
		phrases = append(phrases, phrase)
	}
	swapped := func(set string) bool { return moved[set].before != "" && moved[set].after != "" }
	for _, set := range sets {
		if swapped(set) {
			add(set, "Primary "+moved[set].before+" → "+moved[set].after)
		}
	}
	for _, c := range changes {
		switch {
		case c.whole() && c.noun == "set":
			add("", c.phrase())
		case c.whole():
			add(c.set, c.phrase())
		case whole[c.thing] || whole[thing{c.set, "set", c.set}] || c.noun == "server" && c.field == "role" && swapped(c.set):
		default:
			add(c.set, c.phrase())
		}
	}
	return phrases, sets
}

func (c change) phrase() string {
	subject := c.noun + " " + c.name
	switch {
	case c.whole() && c.after == "":
		return subject + " removed"
	case c.whole() && c.noun == "server":
		return subject + " added as " + c.after
	case c.whole():
		return subject + " added"
	case c.noun == "set" || c.noun == "":
		subject = c.field
	default:
		subject = c.field + " of " + subject
	}
	switch {
	case c.before == "":
		return subject + " set to " + c.after
	case c.after == "":
		return subject + " removed, was " + c.before
	}
	return subject + " " + c.before + " → " + c.after
}
