// Package cache keeps chunks of files, and what is known about files, on a disk. It never fails a
// caller: what it can't store or read is a miss.
//
// Each value is one file (file.go), which is written aside and renamed, and never changed. Nothing
// is synced: checksums find what a crash tore. No name is used twice, so files are read, written
// and removed without a lock, which guards only the index in memory (shelf.go). Open builds that
// from the names (open.go). The package has no goroutines and no timers.
package cache

import (
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
)

// Sizes and limits.
const (
	// ChunkSize is the most that a chunk holds.
	ChunkSize = 1 << 20
	// DefaultContentBytes and DefaultMetadataBytes stand for limits that are 0.
	DefaultContentBytes  = 10_000_000_000
	DefaultMetadataBytes = 100_000_000
	// MaxValues bounds the number of chunks, and that of metadata, and so the memory of the index.
	MaxValues = 250_000
)

// Config says where a cache is, and how large. A value counts as its length, rounded up to 4 KiB.
type Config struct {
	// Dir may hold other things: the cache uses one directory in it.
	Dir                         string
	ContentBytes, MetadataBytes int64
	Logger                      *slog.Logger
}

// Key names the chunks of one file, or one value of metadata. Both parts may be any text.
type Key struct{ Origin, Name string }

// Stats says how full a cache is, and what it has dropped since Open.
type Stats struct {
	ContentBytes, ContentLimit, MetadataBytes int64
	// Corrupt counts values that were damaged, and Evicted those that made room.
	Corrupt, Evicted uint64
}

// Cache is safe for concurrent use. After Close every read misses, and every write is dropped.
type Cache struct {
	dir    string
	logger *slog.Logger
	lock   *os.File

	serial  atomic.Uint64 // of the latest file
	writing atomic.Int64  // bytes on their way to the disk
	trimmed atomic.Int64  // when a read last looked at the free space, in Unix nanoseconds
	failing atomic.Bool   // the last write failed, and that was logged

	keepMu    sync.Mutex // orders calls of Keep, with their writes
	keepSaved bool

	mu                sync.Mutex
	content, metadata *shelf
	kept              map[keyID]bool    // replaced under both locks, never changed
	retained          map[originID]bool // nil, for all, until Retain is called
	corrupt, evicted  uint64
	closed            bool
}

// WriteChunk stores a chunk of up to ChunkSize bytes, if there is room or room can be made.
func (c *Cache) WriteChunk(key Key, index int64, data []byte) {
	if index >= 0 && len(data) <= ChunkSize {
		c.write(c.content, idOf(key), index, data)
	}
}

// ReadChunk fills p from an offset in a chunk, and checks the blocks that this touches. If it
// returns false, the chunk is missing, damaged or too short, and what is in p is worthless.
func (c *Cache) ReadChunk(key Key, index int64, offset int, p []byte) bool {
	e := c.use(c.content, idOf(key), index)
	if e == nil || offset < 0 || int64(offset) > e.length-int64(len(p)) {
		return false
	}
	return c.read(e, int64(offset), p)
}

// HasChunk says from memory whether a chunk is stored. That is no use of it.
func (c *Cache) HasChunk(key Key, index int64) bool {
	id := idOf(key)
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.closed && c.content.keys[id][index] != nil
}

// DropChunks removes all chunks of a key, kept or not.
func (c *Cache) DropChunks(key Key) { c.drop(c.content, idOf(key)) }

// SetMetadata replaces the value of a key. If the new one can't be stored, there is none.
func (c *Cache) SetMetadata(key Key, value []byte) { c.write(c.metadata, idOf(key), 0, value) }

// Metadata returns the value of a key, which is the caller's to change.
func (c *Cache) Metadata(key Key) ([]byte, bool) {
	id := idOf(key)
	for e := c.use(c.metadata, id, 0); e != nil; {
		value := make([]byte, e.length)
		if c.read(e, 0, value) {
			return value, true
		}
		// A value that was replaced under the read is no miss.
		tried := e
		if e = c.use(c.metadata, id, 0); e == tried {
			break
		}
	}
	return nil, false
}

// DropMetadata removes the value of a key, kept or not.
func (c *Cache) DropMetadata(key Key) { c.drop(c.metadata, idOf(key)) }

// Retain removes everything of every other origin, kept or not, and drops later writes for those.
func (c *Cache) Retain(origins []string) {
	retained := make(map[originID]bool, len(origins))
	for _, origin := range origins {
		retained[originOf(origin)] = true
	}
	c.change(func() (gone []*entry) {
		c.retained = retained
		for _, s := range c.shelves() {
			for id := range s.keys {
				if !retained[id.origin()] {
					gone = s.removeKey(id, gone)
				}
			}
		}
		return gone
	})
}

// Stats answers from memory.
func (c *Cache) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Stats{
		ContentBytes: c.content.all.bytes, ContentLimit: c.content.limit.bytes,
		MetadataBytes: c.metadata.all.bytes, Corrupt: c.corrupt, Evicted: c.evicted,
	}
}

// Close lets another process open the directory.
func (c *Cache) Close() error {
	c.mu.Lock()
	closed := c.closed
	c.closed = true
	c.mu.Unlock()
	if closed {
		return nil
	}
	return c.lock.Close()
}

// shelves returns both, in the order in which they give way to a disk that fills.
func (c *Cache) shelves() [2]*shelf { return [2]*shelf{c.content, c.metadata} }

func (c *Cache) drop(s *shelf, id keyID) {
	c.change(func() []*entry { return s.removeKey(id, nil) })
}

// change runs f under the lock, unless the cache is closed, and then removes the files of the
// entries that f took out of the index.
func (c *Cache) change(f func() (gone []*entry)) {
	var gone []*entry
	c.mu.Lock()
	if !c.closed {
		gone = f()
	}
	c.mu.Unlock()
	for _, e := range gone {
		c.remove(e.path())
	}
}

func (c *Cache) remove(path string) {
	if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
		c.logger.Warn("a file of the cache can't be removed", "error", err)
	}
}
