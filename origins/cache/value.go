package cache

import (
	"errors"
	"os"
	"time"
)

// touchInterval is how exactly the order of use, which is in the files' times, survives a restart.
const touchInterval = time.Minute

// use returns an entry or nil, and makes it the last to be evicted.
func (c *Cache) use(s *shelf, id keyID, index int64) *entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := s.keys[id][index]
	if e == nil || c.closed {
		return nil
	}
	if !e.kept() {
		s.unlink(e)
		s.link(e, false)
	}
	return e
}

// read fills p from an entry's file, and drops an entry whose file is damaged or gone.
func (c *Cache) read(e *entry, offset int64, p []byte) bool {
	path := e.path()
	err := readFile(path, e.name, offset, p)
	if err == nil {
		now := time.Now()
		if due(&e.touched, now, touchInterval) {
			_ = os.Chtimes(path, now, now) // at worst it is evicted early after a restart
		}
		if due(&c.trimmed, now, trimInterval) {
			c.makeRoom(evictionsPerRead)
		}
		return true
	}
	damaged := errors.Is(err, errDamaged)
	if !damaged && !os.IsNotExist(err) {
		return false // such as too many open files, which says nothing of this one
	}
	dropped := false
	c.change(func() []*entry {
		if dropped = e.shelf.keys[e.key][e.index] == e; !dropped {
			return nil
		}
		if damaged {
			c.corrupt++
		}
		return e.shelf.remove(e, nil)
	})
	if dropped && damaged {
		c.logger.Warn("a damaged file of the cache was dropped", "file", path, "error", err)
	}
	return false
}

// write stores a value. The one before it is gone afterwards, even if this one is declined.
func (c *Cache) write(s *shelf, id keyID, index int64, value []byte) {
	e := &entry{shelf: s, name: name{id, index, int64(len(value)), c.serial.Add(1)}}
	e.touched.Store(time.Now().UnixNano())
	c.mu.Lock()
	written := c.admits(e)
	c.mu.Unlock()
	written = written && c.store(e, value)
	added := false
	c.change(func() []*entry {
		old := s.keys[id][index]
		if old != nil && old.serial > e.serial {
			return nil // a write that began later has overtaken this one
		}
		gone := s.remove(old, nil)
		// Retain or Keep may have been called meanwhile.
		if added = written && c.admits(e); added {
			s.add(e, c.kept[id])
		}
		return c.evictBeyondLimit(s, gone)
	})
	if written && !added {
		c.remove(e.path())
	}
}

// admits is called under the lock.
func (c *Cache) admits(e *entry) bool {
	return !c.closed && (c.retained == nil || c.retained[e.key.origin()]) && e.shelf.fits(e)
}

// store writes an entry's file if the disk has room. It logs when that begins and ceases to fail.
func (c *Cache) store(e *entry, value []byte) bool {
	size := e.charge() + 2*pageSize // with its trailer and its directory
	c.writing.Add(size)
	defer c.writing.Add(-size)
	err := errNoRoom
	if c.makeRoom(2 * MaxValues) {
		err = writeAside(e.path(), value, e.trailer(value))
	}
	switch failed := c.failing.Swap(err != nil); {
	case err != nil && !failed:
		c.logger.Warn("the cache stores nothing for now", "directory", c.dir, "error", err)
	case err == nil && failed:
		c.logger.Info("the cache stores again", "directory", c.dir)
	}
	return err == nil
}
