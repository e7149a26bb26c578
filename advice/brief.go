package advice

import (
	"cmp"
	"fmt"
	"slices"
)

const (
	// maxApart is how many troubles of one kind are told one by one. More are told as one.
	maxApart = 3
	// maxSteps is how many steps an entry has.
	maxSteps = 4
)

// Entry is a cause as people are told it. Its Next has the steps of what follows from it too.
type Entry struct {
	Trouble
	Follows []Trouble
}

// Brief puts what follows under its cause, and tells many troubles of one kind as one: so its length
// doesn't grow with the group. It takes what Troubles returns.
func Brief(all []Trouble) []Entry {
	var causes []Trouble
	follows := make(map[string][]Trouble)
	for _, t := range all {
		if t.Cause == "" {
			causes = append(causes, t)
		} else {
			follows[t.Cause] = append(follows[t.Cause], t)
		}
	}
	var entries []Entry
	for _, like := range fold(causes) {
		e := Entry{Trouble: merge(like)}
		var after []Trouble
		for _, t := range like {
			after = append(after, follows[t.Key]...)
		}
		slices.SortStableFunc(after, func(a, b Trouble) int { return worse(&a, &b) })
		var first []Step
		for _, like := range fold(after) {
			t := merge(like)
			// What gives clients a server again comes before mending the cause, which mends the rest.
			switch t.Kind {
			case NobodyHealthy:
				first = append(first, t.Next...)
			case MemberWaits:
				e.Next = slices.Concat(e.Next, t.Next)
			}
			t.Next = nil
			e.Follows = append(e.Follows, t)
		}
		e.Next = slices.Concat(first, e.Next)
		e.Next = e.Next[:min(len(e.Next), maxSteps)]
		entries = append(entries, e)
	}
	return entries
}

// fold keeps the order, and puts those together of whose kind there are many.
func fold(all []Trouble) (folded [][]Trouble) {
	byKind := make(map[Kind][]Trouble)
	for _, t := range all {
		byKind[t.Kind] = append(byKind[t.Kind], t)
	}
	for _, t := range all {
		if like := byKind[t.Kind]; len(like) <= maxApart {
			folded = append(folded, []Trouble{t})
		} else if like[0].Key == t.Key {
			folded = append(folded, like)
		}
	}
	return folded
}

// manyTitles are the titles of so many troubles of a kind; of the other kinds there is only ever one.
var manyTitles = map[Kind]string{
	NobodyHealthy: "Nobody is Healthy in %d sets", MemberSilent: "%d members do not answer", MemberRefused: "%d members are refused",
	MemberWaits: "%d members wait", MemberDiverged: "%d members are out of service", ServerDegraded: "%d servers are below their level",
	ServerRecovering: "%d servers are Recovering", ServerMaintenance: "%d servers are in maintenance", RolloutStopped: "%d roll-outs stopped",
	RolloutWaits: "%d roll-outs wait", SourceLost: "%d sources are lost", AdapterDown: "%d adapters are unavailable or suspect",
	OriginDown: "%d origins can't be read",
}

// merge tells troubles of one kind as one, with the text and the steps of the first, which is the worst.
func merge(like []Trouble) Trouble {
	first := like[0]
	if len(like) == 1 {
		return first
	}
	t := Trouble{Key: key(first.Kind, ""), Kind: first.Kind, Severity: first.Severity, Cause: first.Cause, Next: first.Next}
	subjects := make([]string, len(like))
	for i, one := range like {
		subjects[i], t.Since = cmp.Or(one.Subject, one.Key), earlier(t.Since, one.Since)
	}
	t.Title = fmt.Sprintf(manyTitles[t.Kind], len(like))
	t.Text = fmt.Sprintf("%s. The first, %s: %s", names(subjects), subjects[0], first.Text)
	return t
}

// MaxForemost is how many verdicts stand at the top.
const MaxForemost = 4

// Foremost picks the verdicts for the top: that of the set that is looked at, if one is, then the
// worst. Rest is a sentence about the others, empty if there are none.
func Foremost(all []Verdict, set string) (first []Verdict, rest string) {
	rank := func(v Verdict) Severity {
		if v.Set == set {
			return Critical + 1
		}
		return v.Severity
	}
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b Verdict) int { return cmp.Compare(rank(b), rank(a)) })
	if len(all) <= MaxForemost {
		return all, ""
	}
	first, others := all[:MaxForemost], all[MaxForemost:]
	more := fmt.Sprintf("%d more %s", len(others), plural(len(others), "set", "sets"))
	if unserved := Unserved(others); unserved != "" {
		return first, more + ". " + unserved + "."
	}
	return first, more + plural(len(others), " has", " have") + " a Healthy server."
}

// Unserved says in which sets nobody is Healthy; empty if there is none.
func Unserved(all []Verdict) string {
	var sets []string
	for _, v := range all {
		if !v.Healthy {
			sets = append(sets, v.Set)
		}
	}
	if len(sets) == 0 {
		return ""
	}
	return "Nobody is Healthy in " + names(sets)
}
