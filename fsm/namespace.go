package fsm

import (
	"errors"
	"fmt"
	"slices"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Limits of the table of namespaces. One answer lists all of it.
const (
	// FirstNamespace is the index of its first row. Those below are OPC UA's, the server's and Quorate's.
	FirstNamespace = 3
	MaxNamespaces  = 2048
	// MaxNamespaceBytes bounds all its texts together.
	MaxNamespaceBytes = 1 << 20
)

// Reasons of refusals that concern namespaces.
const (
	ReasonUnknownSource     = "UNKNOWN_SOURCE"
	ReasonInValidNamespace  = "INVALID_NAMESPACE"
	ReasonTooManyNamespaces = "TOO_MANY_NAMESPACES"
)

// ownNamespaces are those that every member has besides its ApplicationUri.
var ownNamespaces = []string{"http://opcfoundation.org/UA/", "urn:quorate:state"}

// namespaces is the group's table of the OPC UA namespaces of sources, in the order of the indexes.
// It seldom changes, so a command replaces the slice, and snapshots share it.
type namespaces []*quoratev1.Namespace

// namespaceSection is the number of its section in the digest.
const namespaceSection = 26

var namespaceResource = resource{
	name:     "namespace",
	commands: []command{ownCommand(GatewayVersion, (*application).addNamespaces), ownCommand(GatewayVersion, (*application).reportDrift)},
	records: []record{recordOf(
		func(s *State, put func(*quoratev1.Namespace)) {
			for _, row := range s.namespaces {
				put(row)
			}
		},
		func(s *State, row *quoratev1.Namespace) error {
			s.namespaces = append(s.namespaces, row)
			return nil
		})},
	digest: func(s *State, d *digester) {
		if d.section(namespaceSection, len(s.namespaces) > 0) {
			d.uint(uint64(len(s.namespaces)))
			for _, row := range s.namespaces {
				d.message(row)
				d.drain()
			}
		}
	},
	check: (*State).checkNamespaces,
}

// Namespaces returns the table; the row with index FirstNamespace is the first.
func (s *State) Namespaces() []*quoratev1.Namespace { return slices.Clip(s.namespaces) }

// NamespaceIndexes returns the index in a table of each namespace of a source; false means that one
// has none yet.
func NamespaceIndexes(table []*quoratev1.Namespace, set, source string, uris []string) ([]uint16, bool) {
	known := namespaces(table).of(set, source)
	indexes := make([]uint16, len(uris))
	for i, uri := range uris {
		if indexes[i] = known[uri]; indexes[i] == 0 {
			return nil, false
		}
	}
	return indexes, true
}

// of returns the indexes of a source by its URIs.
func (t namespaces) of(set, source string) map[string]uint16 {
	known := make(map[string]uint16)
	for _, row := range t {
		if use := useIn(row, set); use.GetSource() == source {
			known[use.GetUri()] = uint16(row.GetIndex())
		}
	}
	return known
}

func useIn(row *quoratev1.Namespace, set string) *quoratev1.NamespaceUse {
	for _, use := range row.GetUses() {
		if use.GetSet() == set {
			return use
		}
	}
	return nil
}

// ValidNamespace says whether the table can hold a URI.
func ValidNamespace(uri string) bool { return len(uri) <= MaxURLBytes && printable(uri) }

func (a *application) addNamespaces(c *logv1.AddNamespaces) (*logv1.Outcome, *Refusal) {
	topology := a.CurrentGeneration().GetTopology()
	if FindSource(FindSet(topology, c.GetSet()), c.GetSource()) == nil {
		return nil, UnknownSource(c.GetSet(), c.GetSource())
	}
	table, known := slices.Clone(a.namespaces), a.namespaces.of(c.GetSet(), c.GetSource())
	for i, uri := range c.GetUris() {
		if !ValidNamespace(uri) {
			return nil, invalid(ReasonInValidNamespace, fmt.Sprintf("uris[%d]", i),
				"%s is longer than %d bytes, or has control characters", quote(uri), MaxURLBytes)
		}
		if known[uri] == 0 && len(table) <= MaxNamespaces {
			known[uri] = table.add(topology, &quoratev1.NamespaceUse{Set: c.GetSet(), Source: c.GetSource(), Uri: uri})
		}
	}
	if table.tooLarge() {
		return nil, refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyNamespaces, "uris",
			"a group keeps %d namespaces of %d bytes together, and forgets none: does the source make up new ones?", MaxNamespaces, MaxNamespaceBytes)
	}
	a.namespaces = table
	return done(), nil
}

// add puts a use into the row of its URI, or where that is taken, of the URI with the source's
// name before it. Uses of sources that the topology no longer has give way.
func (t *namespaces) add(topology *quoratev1.Topology, use *quoratev1.NamespaceUse) uint16 {
	stale := func(u *quoratev1.NamespaceUse) bool {
		return FindSource(FindSet(topology, u.GetSet()), u.GetSource()) == nil
	}
	for uri := use.GetUri(); ; uri = "urn:quorate:source:" + use.GetSource() + ":" + uri {
		if uri == "" || isOwnNamespace(topology, uri) {
			continue
		}
		i := slices.IndexFunc(*t, func(row *quoratev1.Namespace) bool { return row.GetUri() == uri })
		if i < 0 {
			i, *t = len(*t), append(*t, nil)
		}
		if taken := useIn((*t)[i], use.GetSet()); taken == nil || stale(taken) {
			uses := slices.DeleteFunc(slices.Clone((*t)[i].GetUses()), stale)
			(*t)[i] = &quoratev1.Namespace{Index: uint32(FirstNamespace + i), Uri: uri, Uses: append(uses, use)}
			return uint16(FirstNamespace + i)
		}
	}
}

func isOwnNamespace(topology *quoratev1.Topology, uri string) bool {
	return slices.Contains(ownNamespaces, uri) || slices.ContainsFunc(topology.GetSets(), func(set *quoratev1.RedundantSet) bool {
		return slices.ContainsFunc(set.GetServers(), func(s *quoratev1.RedundantServer) bool { return s.GetApplicationUri() == uri })
	})
}

func (t namespaces) tooLarge() bool {
	bytes := 0
	for _, row := range t {
		bytes += len(row.GetUri())
		for _, use := range row.GetUses() {
			bytes += len(use.GetSet()) + len(use.GetSource()) + len(use.GetUri())
		}
	}
	return len(t) > MaxNamespaces || bytes > MaxNamespaceBytes
}

func (s *State) checkNamespaces() error {
	if s.namespaces.tooLarge() {
		return errors.New("the table of namespaces is too large")
	}
	shown, used := make(map[string]bool), make(map[[3]string]bool)
	for i, row := range s.namespaces {
		uri := row.GetUri()
		if int(row.GetIndex()) != FirstNamespace+i || uri == "" || shown[uri] || slices.Contains(ownNamespaces, uri) {
			return fmt.Errorf("namespace %d is misplaced, or has no URI of its own", row.GetIndex())
		}
		shown[uri] = true
		for _, use := range row.GetUses() {
			key := [3]string{use.GetSet(), use.GetSource(), use.GetUri()}
			if !validID(key[0]) || !validID(key[1]) || !ValidNamespace(key[2]) || used[key] || useIn(row, key[0]) != use {
				return fmt.Errorf("namespace %d has a use that is not valid, has two indexes, or is the second of its set", row.GetIndex())
			}
			used[key] = true
		}
	}
	return nil
}
