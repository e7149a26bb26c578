package cache

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// ownDir is the one directory that the cache makes in Config.Dir. Another format gets another name.
const ownDir = "chunks-v1"

// Open finds what an earlier process stored, and removes what it left half done. It fails if the
// directory can't be made, or another cache has it open.
func Open(cfg Config) (*Cache, error) {
	if cfg.Dir == "" {
		return nil, errors.New("the cache has no directory: name one")
	}
	if cfg.ContentBytes < 0 || cfg.MetadataBytes < 0 {
		return nil, errors.New("a limit of the cache is negative: give bytes, or 0 for the default")
	}
	dir := filepath.Join(cfg.Dir, ownDir)
	lock, err := lockDir(dir)
	if err != nil {
		return nil, fmt.Errorf("the cache in %s: %w", cfg.Dir, err)
	}
	c := &Cache{
		dir: dir, lock: lock, logger: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)),
		content:  newShelf(filepath.Join(dir, "content"), cmp.Or(cfg.ContentBytes, DefaultContentBytes)),
		metadata: newShelf(filepath.Join(dir, "metadata"), cmp.Or(cfg.MetadataBytes, DefaultMetadataBytes)),
	}
	c.loadKept()
	for _, s := range c.shelves() {
		c.load(s)
	}
	c.Trim()
	return c, nil
}

// None returns a cache that holds nothing, for a member that must do without the one it can't open.
func None() *Cache {
	return &Cache{closed: true, content: newShelf("", 0), metadata: newShelf("", 0)}
}

func lockDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	// A file system that has no locks is used without.
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		_ = f.Close()
		return nil, errors.New("it is in use: give each member a directory of its own")
	}
	return f, nil
}

// load builds the index of a shelf. Of two files for one place the later counts.
func (c *Cache) load(s *shelf) {
	var found []*entry
	_ = filepath.WalkDir(s.dir, func(path string, file fs.DirEntry, err error) error {
		if err != nil && !os.IsNotExist(err) {
			c.logger.Warn("a part of the cache can't be read", "error", err)
		}
		if err == nil && file.Type().IsRegular() {
			if e := c.examine(s, path, file); e != nil {
				found = append(found, e)
			}
		}
		return nil
	})
	slices.SortFunc(found, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(a.touched.Load(), b.touched.Load()), cmp.Compare(a.serial, b.serial))
	})
	c.change(func() (gone []*entry) {
		for _, e := range found {
			old := s.keys[e.key][e.index]
			if old != nil && old.serial > e.serial {
				gone = append(gone, e)
				continue
			}
			gone = s.remove(old, gone)
			s.add(e, c.kept[e.key])
		}
		return c.evictBeyondLimit(s, gone)
	})
}

// examine returns the entry of a file, or nil. It removes one of the cache's that is not whole, and
// leaves alone one that the cache would not have put there under that name.
func (c *Cache) examine(s *shelf, path string, file fs.DirEntry) *entry {
	text, aside := strings.CutSuffix(file.Name(), asideSuffix)
	n, ok := parseName(text)
	e := &entry{shelf: s, name: n}
	if !ok || e.path() != strings.TrimSuffix(path, asideSuffix) {
		return nil
	}
	c.serial.Store(max(c.serial.Load(), n.serial))
	info, err := file.Info()
	switch {
	case aside || err != nil:
	case info.Size() != n.fileSize():
		c.corrupt++
	default:
		e.touched.Store(info.ModTime().UnixNano())
		return e
	}
	c.remove(path)
	return nil
}
