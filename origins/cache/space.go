package cache

import (
	"errors"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// One in freeShare bytes of the disk stays free, for the Raft log above all. The log and its
	// snapshots don't grow with the disk, so maxReserve is enough on a large one.
	freeShare  = 10
	maxReserve = 2 << 30
	// Others fill the disk too, so reads look at it, but seldom, and do little about it at a time.
	trimInterval     = time.Second
	evictionsPerRead = 64
)

var errNoRoom = errors.New("the disk is nearly full: the cache leaves a tenth of it free, or 2 GiB if that is less")

// reserve is how many bytes stay free on a disk of a size.
func reserve(size int64) int64 { return min(size/freeShare, maxReserve) }

// Trim evicts until the disk's reserve is free, or only what is kept is left. Writes and reads do
// that by themselves: call it now and then, so that a cache that nobody uses gives way too.
func (c *Cache) Trim() { c.makeRoom(2 * MaxValues) }

// makeRoom evicts up to so many values, and says whether the disk's reserve stays free after the
// writes that are under way.
func (c *Cache) makeRoom(evictions int) bool {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(c.dir, &disk); err != nil || disk.Blocks == 0 {
		return true // the write will tell
	}
	// The size is that by which df counts: blocks that are reserved for others are no part of it.
	block := int64(disk.Bsize) //nolint:unconvert // Bsize differs by system.
	size := int64(disk.Blocks-disk.Bfree+disk.Bavail) * block
	lack := reserve(size) - int64(disk.Bavail)*block + c.writing.Load()
	if lack <= 0 {
		return true
	}
	c.change(func() (gone []*entry) {
		for _, s := range c.shelves() {
			for e := s.oldest(); e != nil && lack > 0 && len(gone) < evictions; e = s.oldest() {
				lack -= e.charge()
				gone = s.remove(e, gone)
				c.evicted++
			}
		}
		return gone
	})
	return lack <= 0
}

// evictBeyondLimit is called under the lock, and appends to gone.
func (c *Cache) evictBeyondLimit(s *shelf, gone []*entry) []*entry {
	for s.all.exceeds(s.limit) && s.oldest() != nil {
		gone = s.remove(s.oldest(), gone)
		c.evicted++
	}
	return gone
}

// due is true for one caller in each interval, and when the clock was set back by as much.
func due(last *atomic.Int64, now time.Time, interval time.Duration) bool {
	then := last.Load()
	return time.Duration(now.UnixNano()-then).Abs() >= interval && last.CompareAndSwap(then, now.UnixNano())
}
