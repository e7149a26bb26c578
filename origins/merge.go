package origins

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/origins/driver"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// merge makes one directory of the origins' listings, and of the names that lead to places.
type merge struct {
	tree    *Tree
	view    *view
	who     pki.Role
	dir     string
	sources []*source
	places  []string
}

// held is an entry of one origin.
type held struct {
	*source
	driver.Entry
}

// newMerge begins behind the folded name after.
func newMerge(t *Tree, v *view, who pki.Role, dir string, sources []*source, after string) *merge {
	m := &merge{tree: t, view: v, who: who, dir: dir}
	for _, s := range sources {
		if s.listing != nil {
			s.next = s.listing.search(after + "\x00")
			m.sources = append(m.sources, s)
		}
	}
	// Those that answered go first, as they do for a read.
	slices.SortStableFunc(m.sources, func(a, b *source) int { return compareBools(a.silent(), b.silent()) })
	m.places = slices.DeleteFunc(v.places(who, dir), func(name string) bool { return fold(name) <= after })
	slices.SortFunc(m.places, func(a, b string) int { return strings.Compare(fold(a), fold(b)) })
	return m
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	default:
		return 1
	}
}

// next returns the next folded name, and the files that have it; nil at the end.
func (m *merge) next(hidden bool) (string, []*quoratev1.FileInfo) {
	for {
		key, group, places := m.take()
		if key == "" {
			return "", nil
		}
		if !hidden && len(places) == 0 && isHidden(key) {
			continue
		}
		// Each spelling is a file, but for origins that ignore case: theirs answers to all.
		names := slices.Clone(places)
		for _, h := range group {
			if !h.settings.GetIgnoreCase() {
				names = append(names, norm.NFC.String(h.Name))
			}
		}
		if len(names) == 0 {
			names = []string{norm.NFC.String(group[0].Name)}
		}
		slices.Sort(names)
		var files []*quoratev1.FileInfo
		for _, name := range slices.Compact(names) {
			files = append(files, m.describe(name, group, slices.Contains(places, name)))
		}
		return key, files
	}
}

// take removes all that has the least folded name.
func (m *merge) take() (key string, group []held, places []string) {
	if len(m.places) > 0 {
		key = fold(m.places[0])
	}
	for _, s := range m.sources {
		if s.next < s.listing.len() {
			if k := fold(s.listing.name(s.next)); key == "" || k < key {
				key = k
			}
		}
	}
	for _, s := range m.sources {
		for ; s.next < s.listing.len() && fold(s.listing.name(s.next)) == key; s.next++ {
			group = append(group, held{s, s.listing.at(s.next)})
		}
	}
	for ; len(m.places) > 0 && fold(m.places[0]) == key; m.places = m.places[1:] {
		places = append(places, m.places[0])
	}
	return key, group, places
}

func (m *merge) describe(name string, group []held, place bool) *quoratev1.FileInfo {
	path := driver.Join(m.dir, name)
	info := &quoratev1.FileInfo{Path: "/" + path, Directory: place}
	var c conflict
	var holders []held
	for _, h := range group {
		if !h.settings.GetIgnoreCase() && norm.NFC.String(h.Name) != name {
			continue
		}
		if n := len(holders) - 1; n >= 0 && holders[n].source == h.source {
			c.text = fmt.Sprintf("%+q and %+q on %s are one name", holders[n].Name, h.Name, h.id)
			if h.Name == name {
				holders[n] = h
			}
			continue
		}
		holders, c.origins, info.Origins = append(holders, h), append(c.origins, h.origin), append(info.Origins, h.id)
	}
	for i, h := range holders {
		switch first := holders[0]; {
		case place && !h.Directory:
			c.text = "the place of an origin hides a file on " + h.id
		case i == 0 && !place:
			info.Directory, info.Size, info.Modified = h.Directory, h.Size, timestampOf(h.Modified)
			if info.Stale = h.silent(); info.Stale {
				info.Age = durationpb.New(ageOf(h.listing.seen))
			}
		case i > 0 && !h.silent() && !first.agrees(h, name):
			c.text = differ(first.id, h.id, first.Entry, h.Entry)
		}
	}
	info.Conflict, info.Pinned = c.text, !info.Directory && m.view.pin(path) != ""
	m.tree.conflicts.note(m.who, path, c)
	return info
}

// agrees judges by what listings have. Checksums count where both files were asked about, and the
// time in a listing of S3 does not, as it is that of the upload.
func (h held) agrees(other held, name string) bool {
	if h.Directory || other.Directory || h.Size != other.Size {
		return h.Directory && other.Directory
	}
	if a, ok := h.remembered(name); ok {
		if b, ok := other.remembered(name); ok {
			return a.agrees(b)
		}
	}
	return h.settings.GetS3() != nil || other.settings.GetS3() != nil || sameTime(h.Modified, other.Modified)
}

// remembered returns the answer about the entry that is in memory, if it fits the listing.
func (h held) remembered(name string) (replica, bool) {
	c := candidate{h.origin, driver.Join(h.rel, name)}
	a, _ := h.tree.answers.get(c.question())
	fits := a.holds() && a.record.Version.Size == h.Size && (h.settings.GetS3() != nil || sameTime(a.record.Version.Modified, h.Modified))
	return replica{c, a.record}, fits
}
