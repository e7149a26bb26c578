package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/hashicorp/raft"
	bolterrors "go.etcd.io/bbolt/errors"

	"quorate/fsm"
)

// Stored is the raft directory of a member that doesn't run. No member can start on it until Close.
type Stored struct {
	// Member is whose it is; empty where the directory doesn't say.
	Member string

	dir, kind string
	storage   *Storage
}

// Replayed is what a raft directory holds.
type Replayed struct {
	// State has every entry of the log applied. A disk doesn't know which were committed, so the last ones may never have been acknowledged.
	State *fsm.State
	// Index and Term are those of the last entry.
	Index, Term uint64
	// Written is when a leader wrote the last entry, by its wall clock; zero where only a snapshot is left of it.
	Written time.Time
}

// UnreadableEntry is an entry that is damaged, missing, or of a later version. All before it are good.
type UnreadableEntry struct {
	Index uint64
	Err   error
}

func (e *UnreadableEntry) Error() string {
	return fmt.Sprintf("the log can't be read from entry %d on: %v", e.Index, e.Err)
}

func (e *UnreadableEntry) Unwrap() error { return e.Err }

// OpenStored opens a raft directory, whichever log store it has. It refuses one that is in use, and makes none.
func OpenStored(dir string) (*Stored, error) {
	kind, err := storedKind(dir)
	if err != nil {
		return nil, err
	}
	s := &Stored{kind: kind}
	// What takes its place is to be on the same disk.
	if s.dir, err = filepath.EvalSymlinks(dir); err != nil {
		return nil, err
	}
	err = despiteDamage(func() (err error) {
		if s.storage, err = openStorage(s.dir, kind, slog.New(slog.DiscardHandler)); err == nil {
			// A damaged identity is as good as none: the log may be whole, and the new directory gets its own.
			id, _ := readIdentity(s.storage.Stable)
			s.Member = id.GetMember()
		}
		return err
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("%s is in use: stop its member first", dir)
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

func storedKind(dir string) (string, error) {
	for _, store := range []struct{ file, kind string }{{"log.db", LogStoreBolt}, {"wal", LogStoreWAL}} {
		if _, err := os.Stat(filepath.Join(dir, store.file)); !errors.Is(err, fs.ErrNotExist) {
			return store.kind, err
		}
	}
	return "", fmt.Errorf("%s holds no log: give what the member's configuration has as dataDir", dir)
}

// despiteDamage makes an error of how bolt meets a damaged file: it panics, or reads beyond what it has mapped.
func despiteDamage(read func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the store is damaged: %v", cause)
		}
	}()
	return read()
}

// Close lets go of the directory.
func (s *Stored) Close() error { return s.storage.Close() }

// Replay reads the newest snapshot that is whole and applies the log after it: all of it, or up to an entry if that isn't 0. Progress is told after each entry.
func (s *Stored) Replay(ctx context.Context, upTo uint64, progress func(done, all uint64)) (*Replayed, error) {
	snapshots, err := s.storage.Snapshots.List()
	if err != nil {
		return nil, err
	}
	var last uint64
	if err := despiteDamage(func() (err error) { last, err = s.storage.Log.LastIndex(); return err }); err != nil {
		return nil, err
	}
	if len(snapshots) > 0 {
		// Where it is damaged and the log ends before it, what is missing must not go unnoticed.
		last = max(last, snapshots[0].Index)
	}
	if upTo != 0 {
		last = min(last, upTo)
	}
	r, passedOver := s.newestSnapshot(snapshots, last)
	m := newMachine(Limits{}.withDefaults(), func(error) {})
	m.state = r.State
	for first := r.Index; r.Index < last; progress(r.Index-first, last-first) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		l, err := s.entry(r.Index + 1)
		if err == nil && l.Term < r.Term {
			break // A follower keeps what it had when it takes a snapshot over: these are entries that the group has dropped.
		}
		if err == nil && l.Type == raft.LogCommand {
			_, _, err = m.apply(l)
		}
		if err != nil {
			return nil, errors.Join(passedOver, &UnreadableEntry{Index: r.Index + 1, Err: err})
		}
		r.Index, r.Term, r.Written = l.Index, l.Term, l.AppendedAt
	}
	if len(r.State.Members()) == 0 {
		return nil, fmt.Errorf("%s holds nothing of a group: take the directory of another member, or restore a snapshot", s.dir)
	}
	return r, nil
}

// newestSnapshot returns the newest that is whole and goes no further than an entry, or else the empty state; and what is wrong with newer ones.
func (s *Stored) newestSnapshot(snapshots []*raft.SnapshotMeta, last uint64) (_ *Replayed, passedOver error) {
	for _, meta := range snapshots {
		if meta.Index > last {
			continue
		}
		state, err := s.readSnapshot(meta.ID)
		if err == nil {
			return &Replayed{State: state, Index: meta.Index, Term: meta.Term}, passedOver
		}
		passedOver = errors.Join(passedOver, fmt.Errorf("snapshot %s can't be read (%w)", meta.ID, err))
	}
	return &Replayed{State: fsm.New()}, passedOver
}

func (s *Stored) readSnapshot(id string) (*fsm.State, error) {
	_, in, err := s.storage.Snapshots.Open(id)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return fsm.Restore(in)
}

// entry reads one entry, and compares its checksum.
func (s *Stored) entry(index uint64) (*raft.Log, error) {
	l := &raft.Log{}
	return l, despiteDamage(func() error { return guardLog(s.storage, func(error) {}).GetLog(index, l) })
}
