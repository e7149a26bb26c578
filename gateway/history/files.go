package history

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	suffix = ".values"
	// maxSegments bounds the files that one read looks at, whatever the settings are.
	maxSegments = 4096
)

// segment is sealed values. It is in memory, in a file, or both.
type segment struct {
	sealed time.Time
	size   int64
	data   atomic.Pointer[[]byte] // nil if it is in its file alone
	onDisk bool                   // keep's own
}

func (s *Store) pathOf(seg *segment) string {
	return filepath.Join(s.cfg.Dir, fmt.Sprintf("%020d%s", seg.sealed.UnixNano(), suffix))
}

// load finds the files of former runs. Whether they are whole shows when they are read.
func (s *Store) load() {
	if s.cfg.Dir == "" {
		return
	}
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Warn("the history of former runs can't be read", "error", err)
	}
	for _, e := range entries {
		name, ours := strings.CutSuffix(e.Name(), suffix)
		nanoseconds, err := strconv.ParseInt(name, 10, 64)
		if !ours || err != nil {
			continue
		}
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			s.segments = append(s.segments, &segment{sealed: time.Unix(0, nanoseconds), size: info.Size(), onDisk: true})
		}
	}
}

// write gives a segment its file. If that fails, it lives for as long as memory has room for it.
func (s *Store) write(seg *segment) {
	err := os.MkdirAll(s.cfg.Dir, 0o700)
	if err == nil {
		err = os.WriteFile(s.pathOf(seg), *seg.data.Load(), 0o600)
	}
	if err != nil {
		_ = os.Remove(s.pathOf(seg)) // There may be a part of it, or nothing.
		if !s.failing {
			s.cfg.Logger.Warn("the history is kept in memory alone, until a file can be written again", "error", err)
		}
	}
	seg.onDisk, s.failing = err == nil, err != nil
}

// trim drops from memory and from the disk what is too old, or beyond their sizes.
func (s *Store) trim() {
	var kept []*segment
	var memory, disk int64
	for i, seg := range slices.Backward(s.segments) { // Only this goroutine replaces them.
		old := time.Since(seg.sealed) > s.cfg.Duration || len(kept) == maxSegments
		if memory += seg.size; old || memory > s.cfg.MemoryBytes/2 && (seg.onDisk || i < len(s.segments)-1) {
			seg.data.Store(nil)
		}
		if seg.onDisk {
			if disk += seg.size; old || disk > s.cfg.DiskBytes {
				seg.onDisk = false
				if err := os.Remove(s.pathOf(seg)); err != nil && !errors.Is(err, fs.ErrNotExist) {
					s.cfg.Logger.Warn("a file of the history can't be removed", "error", err)
				}
			}
		}
		if seg.onDisk || seg.data.Load() != nil {
			kept = append(kept, seg)
		}
	}
	slices.Reverse(kept)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.segments = kept
}

// recordsIn returns a node's records in a segment, nil if it has none or is gone.
func (s *Store) recordsIn(seg *segment, label []byte, hash uint64) []byte {
	if data := seg.data.Load(); data != nil {
		return findRun(bytes.NewReader(*data), seg.size, label, hash)
	}
	f, err := os.Open(s.pathOf(seg))
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // It was only read.
	return findRun(f, seg.size, label, hash)
}
