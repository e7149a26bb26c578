package cache

import (
	"errors"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// freeShare says that one in so many bytes of the disk stay free, for the Raft log above all.
	freeShare = 10
	// Others fill the disk too, so reads look at it, but seldom, and do little about it at a time.
	trimInterval     = time.Second
	evictionsPerRead = 64
)

var errNoRoom = errors.New("less than a tenth of the disk would be free")

// Trim evicts until a tenth of the disk is free, or only what is kept is left. Writes and reads do
// that by themselves: call it now and then, so that a cache that nobody uses gives way too.
func (c *Cache) Trim() { c.makeRoom(2 * MaxValues) }

// makeRoom evicts up to so many values, and says whether a tenth of the disk stays free after the
// writes that are under way.
func (c *Cache) makeRoom(evictions int) bool {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(c.dir, &disk); err != nil || disk.Blocks == 0 {
		return true // the write will tell
	}
	// The size is that by which df counts: blocks that are reserved for others are no part of it.
	size := disk.Blocks - disk.Bfree + disk.Bavail
	lack := (int64(size/freeShare)-int64(disk.Bavail))*int64(disk.Bsize) + c.writing.Load() //nolint:unconvert // Bsize differs by system.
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
