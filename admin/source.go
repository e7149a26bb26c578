package admin

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// sourcePath is where the sources are, below root.
	sourcePath = "sources"
	// The arguments of the tag browser: the server that is asked, the node, the names that led to it,
	// and how many tags are left out.
	tagServer, tagNode, tagTrail, tagOffset = "server", "node", "in", "offset"
	listedTags                              = 100
	// tagPause is the time between two renderings of a live page: each reads from the sources.
	tagPause  = 250 * time.Millisecond
	tagAnchor = "#tags-title"
)

// sourceSection is the sources as each server reaches them, and their tags.
var sourceSection = section{
	title: "Sources", path: sourcePath,
	screens: []screen{{
		pattern: sourcePath, params: []string{tagServer, tagNode, tagTrail, tagOffset, findParam, skipParam},
		title: func(arguments) string { return "Sources" }, read: readSources, pause: tagPause, refresh: tagPause,
	}},
}

var sourceTones = map[string]tone{"Connected": toneGood, "Relayed": toneWarn, "Lost": toneBad}

// Parts of the page of sources.
type (
	sourceTable struct {
		Set     string
		Members []string
		Rows    []sourceRow
	}
	sourceRow struct {
		*quoratev1.Source
		Cells []sourceCell
	}
	sourceCell struct {
		*quoratev1.SourceState
		Word word
	}
	tagBrowser struct {
		Servers    []navigation
		Top, Trail string
	}
	tagList struct {
		pager
		Rows  []tagRow
		Error string
	}
	tagRow struct {
		*quoratev1.Tag
		// Path leads to what is below it.
		Path    string
		Quality word
	}
)

func readSources(ctx context.Context, r *reader) ([]part, error) {
	if _, err := r.overview(ctx, "", 0); err != nil {
		return nil, err
	}
	found, err := hurry(ctx, r.patience, func(ctx context.Context) (*quoratev1.ListSourcesResponse, error) {
		return quoratev1.NewSourceServiceClient(r.conn).ListSources(ctx, &quoratev1.ListSourcesRequest{Read: r.local()})
	})
	if err != nil {
		return nil, err
	}
	parts := []part{{template: "source.head"}}
	if len(found.GetSources()) == 0 {
		return append(parts, part{template: "source.none"}), nil
	}
	tables, long, err := sourceSets.page(r, sourceTables(found.GetSources()))
	if err != nil {
		return nil, err
	}
	parts = append(parts, part{template: "listing.search", data: long}, part{template: "listing.found", data: long})
	shown := slices.DeleteFunc(found.GetSources(), func(s *quoratev1.ListedSource) bool {
		return !slices.ContainsFunc(tables, func(t sourceTable) bool { return t.Set == s.GetSet() })
	})
	if len(shown) > 0 {
		browser, server := r.tagBrowser(shown)
		parts = append(parts, part{template: "source.browser", data: browser}, part{template: "source.tags", data: r.tags(ctx, server)})
	}
	for _, t := range tables {
		parts = append(parts, part{template: "source.table", key: "source.table " + t.Set, data: t})
	}
	return append(parts, part{template: "listing.pager", data: long}), nil
}

// sourceSets has those sets first in which some server lacks a source.
var sourceSets = listing[sourceTable]{
	path: sourcePath, of: "sets", short: setCards, size: setCards,
	names: func(t sourceTable) []string {
		names := append([]string{t.Set}, t.Members...)
		for _, row := range t.Rows {
			names = append(names, row.GetId())
		}
		return names
	},
	severity: func(t sourceTable) advice.Severity {
		for _, row := range t.Rows {
			if slices.ContainsFunc(row.Cells, func(c sourceCell) bool { return c.Word.Tone != toneGood }) {
				return advice.Warning
			}
		}
		return advice.Fine
	},
}

// sourceTables has a table for each set. The sources of a set are listed together.
func sourceTables(all []*quoratev1.ListedSource) (tables []sourceTable) {
	for _, s := range all {
		if len(tables) == 0 || tables[len(tables)-1].Set != s.GetSet() {
			tables = append(tables, sourceTable{Set: s.GetSet()})
		}
		t, row := &tables[len(tables)-1], sourceRow{Source: s.GetSource()}
		t.Members = nil
		for _, state := range s.GetStates() {
			t.Members = append(t.Members, state.GetMember())
			row.Cells = append(row.Cells, sourceCell{state, word{state.GetState(), cmp.Or(sourceTones[state.GetState()], toneUnknown)}})
		}
		t.Rows = append(t.Rows, row)
	}
	return tables
}

// tagBrowser also returns the server that is asked: unless one is named, the first that reaches a source.
func (r *reader) tagBrowser(all []*quoratev1.ListedSource) (b tagBrowser, server string) {
	var servers []string
	server = r.arguments[tagServer]
	for _, s := range all {
		for _, state := range s.GetStates() {
			if !slices.Contains(servers, state.GetMember()) {
				servers = append(servers, state.GetMember())
			}
			if server == "" && state.GetState() == "Connected" {
				server = state.GetMember()
			}
		}
	}
	if server == "" && len(servers) > 0 {
		server = servers[0]
	}
	for _, id := range servers {
		b.Servers = append(b.Servers, navigation{Title: id, Path: r.address(sourcePath, map[string]string{tagServer: id}), Current: id == server})
	}
	if r.arguments[tagNode] != "" {
		b.Top = r.address(sourcePath, map[string]string{tagNode: "", tagTrail: "", tagOffset: ""})
		b.Trail = cmp.Or(r.arguments[tagTrail], r.arguments[tagNode])
	}
	return b, server
}

// tags returns a page of them. A server that doesn't answer leaves the rest of the page as it is.
func (r *reader) tags(ctx context.Context, server string) (list tagList) {
	offset, err := strconv.ParseUint(cmp.Or(r.arguments[tagOffset], "0"), 10, 32)
	if err != nil {
		return tagList{Error: "offset: it is no number"}
	}
	found, err := quoratev1.NewSourceServiceClient(r.conn).BrowseTags(ctx, &quoratev1.BrowseTagsRequest{
		Server: server, Node: r.arguments[tagNode], Offset: uint32(offset), Limit: listedTags,
	})
	if err != nil {
		return tagList{Error: server + " shows no tags: " + status.Convert(err).Message()}
	}
	list.Of = "tags"
	for _, t := range found.GetTags() {
		row := tagRow{Tag: t, Quality: qualityOf(t.GetStatus())}
		trail := t.GetName()
		if above := r.arguments[tagTrail]; above != "" {
			trail = above + " / " + trail
		}
		if !isLine(trail) {
			trail = ""
		}
		if t.GetNodeClass() == "Object" && isLine(t.GetNode()) {
			row.Path = r.address(sourcePath, map[string]string{tagNode: t.GetNode(), tagTrail: trail, tagOffset: ""})
		}
		list.Rows = append(list.Rows, row)
	}
	if offset > 0 {
		list.First = r.address(sourcePath, map[string]string{tagOffset: ""}) + tagAnchor
	}
	if found.GetMore() {
		list.Next = r.address(sourcePath, map[string]string{tagOffset: strconv.FormatUint(offset+listedTags, 10)}) + tagAnchor
	}
	return list
}

// qualityOf gives the name of a status code the tone of its severity.
func qualityOf(name string) word {
	for severity, t := range map[string]tone{"Good": toneGood, "Uncertain": toneWarn, "Bad": toneBad} {
		if strings.HasPrefix(name, severity) {
			return word{name, t}
		}
	}
	return word{name, toneUnknown}
}
