package cache

import (
	"encoding/binary"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// keepFile holds the digests of the kept keys, and then a CRC-32C of them.
const keepFile = "keep"

// Keep replaces the set of keys whose chunks and metadata are never evicted. It survives a restart.
// They count against the limits: once they fill one, further writes are declined, theirs too.
func (c *Cache) Keep(keys []Key) {
	kept := make(map[keyID]bool, len(keys))
	for _, key := range keys {
		kept[idOf(key)] = true
	}
	c.keepMu.Lock()
	defer c.keepMu.Unlock()
	if c.keepSaved && maps.Equal(kept, c.kept) {
		return
	}
	open := false
	c.change(func() (gone []*entry) {
		for _, s := range c.shelves() {
			s.mark(c.kept, kept, false)
			s.mark(kept, c.kept, true)
			gone = c.evictBeyondLimit(s, gone)
		}
		c.kept, open = kept, true
		return gone
	})
	if !open {
		return
	}
	var list []byte
	for id := range kept {
		list = append(list, id[:]...)
	}
	list = binary.BigEndian.AppendUint32(list, crc32.Checksum(list, castagnoli))
	err := writeAside(filepath.Join(c.dir, keepFile), list)
	if c.keepSaved = err == nil; err != nil {
		c.logger.Warn("the list of what the cache keeps can't be saved", "error", err)
	}
}

// mark makes the entries of some keys, but for others, kept ones or not.
func (s *shelf) mark(keys, except map[keyID]bool, kept bool) {
	for id := range keys {
		if except[id] {
			continue
		}
		for _, e := range s.keys[id] {
			s.unlink(e)
			s.link(e, kept)
		}
	}
}

// loadKept takes a list that is damaged for an empty one.
func (c *Cache) loadKept() {
	path := filepath.Join(c.dir, keepFile)
	c.remove(path + asideSuffix)
	list, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return
	}
	n := len(list) - crc32.Size
	if n < 0 || n%len(keyID{}) != 0 || crc32.Checksum(list[:n], castagnoli) != binary.BigEndian.Uint32(list[n:]) {
		c.logger.Warn("the list of what the cache keeps is damaged", "file", path, "error", err)
		return
	}
	c.kept, c.keepSaved = map[keyID]bool{}, true
	for id := range slices.Chunk(list[:n], len(keyID{})) {
		c.kept[keyID(id)] = true
	}
}
