package cache

import (
	"path/filepath"
	"sync/atomic"
)

// pageSize is what disks allocate by.
const pageSize = 4096

// entry is a value in the index.
type entry struct {
	name
	shelf        *shelf
	touched      atomic.Int64 // its file's time, in Unix nanoseconds
	newer, older *entry       // nil if it is kept
}

// path spreads files over 256 directories.
func (e *entry) path() string {
	name := e.String()
	return filepath.Join(e.shelf.dir, name[2*len(originID{}):][:2], name)
}

// charge is what an entry counts for against the limit.
func (e *entry) charge() int64 { return max(1, (e.length+pageSize-1)/pageSize) * pageSize }

type amount struct{ bytes, values int64 }

func (a *amount) add(e *entry, sign int64) {
	a.bytes += sign * e.charge()
	a.values += sign
}

func (a amount) exceeds(limit amount) bool { return a.bytes > limit.bytes || a.values > limit.values }

// shelf is the index of the chunks, or of the metadata. The cache's lock guards it.
type shelf struct {
	dir              string
	limit, all, kept amount
	keys             map[keyID]map[int64]*entry
	// ring links what may be evicted: ring.older was used last, and ring.newer goes next.
	ring entry
}

func newShelf(dir string, limit int64) *shelf {
	s := &shelf{dir: dir, limit: amount{limit, MaxValues}, keys: map[keyID]map[int64]*entry{}}
	s.ring.newer, s.ring.older = &s.ring, &s.ring
	return s
}

// link makes an entry a kept one, or the one that was used last.
func (s *shelf) link(e *entry, kept bool) {
	if kept {
		s.kept.add(e, 1)
		return
	}
	e.newer, e.older = &s.ring, s.ring.older
	e.newer.older, e.older.newer = e, e
}

func (s *shelf) unlink(e *entry) {
	if e.kept() {
		s.kept.add(e, -1)
		return
	}
	e.newer.older, e.older.newer = e.older, e.newer
	e.newer, e.older = nil, nil
}

func (e *entry) kept() bool { return e.newer == nil }

// add puts an entry at a place that is free.
func (s *shelf) add(e *entry, kept bool) {
	if s.keys[e.key] == nil {
		s.keys[e.key] = map[int64]*entry{}
	}
	s.keys[e.key][e.index] = e
	s.all.add(e, 1)
	s.link(e, kept)
}

// remove takes an entry, if there is one, out of the index, and appends it to gone.
func (s *shelf) remove(e *entry, gone []*entry) []*entry {
	if e == nil {
		return gone
	}
	s.unlink(e)
	s.all.add(e, -1)
	if delete(s.keys[e.key], e.index); len(s.keys[e.key]) == 0 {
		delete(s.keys, e.key)
	}
	return append(gone, e)
}

func (s *shelf) removeKey(id keyID, gone []*entry) []*entry {
	for _, e := range s.keys[id] {
		gone = s.remove(e, gone)
	}
	return gone
}

// oldest returns the entry that is evicted next, or nil.
func (s *shelf) oldest() *entry {
	if s.ring.newer == &s.ring {
		return nil
	}
	return s.ring.newer
}

// fits says whether there is room for an entry beside those that are kept.
func (s *shelf) fits(e *entry) bool {
	need := s.kept
	need.add(e, 1)
	if old := s.keys[e.key][e.index]; old != nil && old.kept() {
		need.add(old, -1)
	}
	return !need.exceeds(s.limit)
}
