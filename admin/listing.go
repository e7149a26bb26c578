package admin

import (
	"cmp"
	"slices"
	"strings"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

// findParam is what a listing is searched for.
const findParam = "find"

// listing says how a list that is read whole is shown when it is long: searched, with trouble first, and by pages.
type listing[T any] struct {
	// path is the page that has the list, below root, and of is what it lists.
	path, of string
	// short is how many are shown as they come, without a search; size is how many a page has beyond that.
	short, size int
	// names are what an entry is found by.
	names    func(T) []string
	severity func(T) advice.Severity
}

// listed is the search form and the pager of a long list.
type listed struct {
	pager
	Action, Find string
	// All is how many there are; Found match the search, and Troubled of those are in trouble.
	All, Found, Troubled int
}

// page returns what is to be shown, and nil beside a short list, which is all of it.
func (l listing[T]) page(r *reader, all []T) ([]T, *listed, error) {
	find := searchText(r.arguments[findParam])
	if len(all) <= l.short && find == "" {
		return all, nil, nil
	}
	skip, err := skipped(r.arguments)
	if err != nil {
		return nil, nil, err
	}
	v := &listed{Action: root + l.path, Find: r.arguments[findParam], All: len(all)}
	var found []T
	for _, entry := range all {
		if !slices.ContainsFunc(l.names(entry), func(name string) bool { return strings.Contains(strings.ToLower(name), find) }) {
			continue
		}
		if found = append(found, entry); l.severity(entry) >= advice.Warning {
			v.Troubled++
		}
	}
	slices.SortStableFunc(found, func(a, b T) int { return cmp.Compare(l.severity(b), l.severity(a)) })
	shown := found[min(skip, len(found)):min(skip+l.size, len(found))]
	v.Found, v.pager = len(found), r.countedPager(l.path, l.of, skip, len(shown), len(found))
	return shown, v, nil
}

// worstTroubles has the severity of the worst trouble of each set, and of each member.
func worstTroubles(o *quoratev1.GetOverviewResponse, r *reader) (sets, members map[string]advice.Severity) {
	sets, members = make(map[string]advice.Severity), make(map[string]advice.Severity)
	for _, t := range advice.Troubles(o, r.now) {
		sets[t.Set], members[t.Server] = max(sets[t.Set], t.Severity), max(members[t.Server], t.Severity)
	}
	return sets, members
}
