package admin

import (
	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// setCards is the most sets that are shown as cards, with all about each server. More are rows of a table, each with the
	// verdict for which the top of the page has no room.
	setCards = advice.MaxForemost
	// firstSets is how many rows the first page has, and listedSets a page of the section.
	firstSets, listedSets = 5, 25
)

// setTable is many sets.
type setTable struct {
	*listed
	Rows []setRow
}

type setRow struct {
	setView
	Verdict verdictView
}

// setListing searches sets by their ids, and by those and the endpoints of their servers.
func setListing(o *quoratev1.GetOverviewResponse, r *reader, path string, size int) listing[*quoratev1.RedundantSet] {
	worst, members := worstTroubles(o, r)
	for _, v := range advice.Verdicts(o, r.now) {
		worst[v.Set] = max(worst[v.Set], v.Severity)
	}
	for _, set := range o.GetGeneration().GetTopology().GetSets() {
		for _, server := range set.GetServers() {
			worst[set.GetId()] = max(worst[set.GetId()], members[server.GetMember()])
		}
	}
	return listing[*quoratev1.RedundantSet]{
		path: path, of: "sets", short: setCards, size: size,
		severity: func(set *quoratev1.RedundantSet) advice.Severity { return worst[set.GetId()] },
		names: func(set *quoratev1.RedundantSet) []string {
			names := []string{set.GetId()}
			for _, server := range set.GetServers() {
				names = append(names, server.GetMember(), server.GetEndpointUrl())
			}
			return names
		},
	}
}

// setParts shows the sets of the topology: a few as cards, and of many a page of that size.
func setParts(o *quoratev1.GetOverviewResponse, r *reader, size int) (parts []part, err error) {
	sets, long, err := setListing(o, r, redundancyPath, size).page(r, o.GetGeneration().GetTopology().GetSets())
	if err != nil {
		return nil, err
	}
	if long == nil {
		for _, set := range sets {
			// Each by itself, so that a level that moves is a short message.
			parts = append(parts, part{template: "overview.set", key: "set " + set.GetId(), data: newSetView(o, set, r)})
		}
		return parts, nil
	}
	table := setTable{listed: long}
	for _, set := range sets {
		table.Rows = append(table.Rows, setRow{newSetView(o, set, r), newVerdictView(advice.VerdictOf(o, set, r.now), r.now)})
	}
	return []part{{template: "listing.search", data: long}, {template: "sets.table", data: table}}, nil
}
