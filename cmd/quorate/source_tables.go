package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	sourceConnected = "Connected"
	noSources       = "no set of the topology has sources"
)

func printSources(p *printer, sources []*quoratev1.ListedSource) {
	if len(sources) == 0 {
		p.line(noSources)
		return
	}
	var rows [][]cell
	notes := remarks{by: map[remark][]string{}}
	for _, s := range sources {
		id := s.GetSource().GetId()
		for _, state := range s.GetStates() {
			latency := ""
			if state.GetLatency() != nil {
				latency = state.GetLatency().AsDuration().Round(10 * time.Microsecond).String()
			}
			rows = append(rows, text(s.GetSet(), id, state.GetMember(), state.GetState(), latency, state.GetMonitoredItems(),
				moment(state.GetSince()), state.GetUrl()))
			notes.add(state.GetMember(), id, state.GetError())
			if n := int(state.GetDifferences()); n > 0 {
				notes.add(state.GetMember(), id, counted(n, "difference")+" from the other servers: quorate source diff "+id)
			}
		}
	}
	p.table([]string{"SET", "SOURCE", "SERVER", "STATE", "LATENCY", "ITEMS", "SINCE", "URL"}, rows)
	if len(notes.order) > 0 {
		p.line("")
	}
	for _, note := range notes.order {
		p.line("%s", singleLine(fmt.Sprintf("%s (%s): %s", note.subject, strings.Join(notes.by[note], ", "), note.text)))
	}
}

// printNamespaces shows the table; if set is not empty, only its uses.
func printNamespaces(p *printer, table []*quoratev1.Namespace, set string) {
	var rows [][]cell
	for _, row := range table {
		var users []string
		for _, use := range row.GetUses() {
			if set == "" || use.GetSet() == set {
				users = append(users, use.GetSet()+"/"+use.GetSource())
			}
		}
		rows = append(rows, text(row.GetIndex(), row.GetUri(), strings.Join(users, ", ")))
	}
	p.table([]string{"INDEX", "URI", "SOURCES"}, rows)
}

func printTags(p *printer, page *quoratev1.BrowseTagsResponse) {
	var rows [][]cell
	for _, tag := range page.GetTags() {
		rows = append(rows, text(tag.GetName(), tag.GetNode(), cmp.Or(tag.GetDataType(), tag.GetNodeClass()), tag.GetStatus(),
			moment(tag.GetSourceTime()), tag.GetValue()))
	}
	p.table([]string{"NAME", "NODE", "TYPE", "STATUS", "SOURCE TIME", "VALUE"}, rows)
	if page.GetMore() {
		p.line("more follow: raise --limit")
	}
}

func sideText(side *quoratev1.SourceSide) string {
	said := fmt.Sprintf("%s at %s, %s", side.GetMember(), side.GetUrl(), counted(int(side.GetNodes()), "node"))
	if side.GetPartial() {
		said += " (a part: source diff --node compares a branch)"
	}
	return singleLine(said)
}

func printSourceDiff(p *printer, diff *quoratev1.DiffSourceResponse) {
	p.line("A: %s", sideText(diff.GetA()))
	p.line("B: %s", sideText(diff.GetB()))
	if diff.GetTotal() == 0 {
		p.line("no difference")
		return
	}
	var rows [][]cell
	for _, d := range diff.GetDifferences() {
		a, b := differenceSides(d)
		rows = append(rows, text(d.GetKind(), d.GetPath(), a, b))
	}
	p.table([]string{"KIND", "PATH", "A", "B"}, rows)
	if more := int(diff.GetTotal()) - len(rows); more > 0 {
		p.line("and %d more", more)
	}
}

func differenceSides(d *quoratev1.SourceDifference) (a, b string) {
	absent := "missing"
	if d.GetKind() == "value" {
		absent = "empty"
	}
	return cmp.Or(d.GetA(), absent), cmp.Or(d.GetB(), absent)
}
