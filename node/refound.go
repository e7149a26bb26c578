package node

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"

	"quorate/fsm"
	"quorate/owner"
)

// The names of directories beside a raft directory: one that is being written, and one that was replaced.
const (
	unfinishedSuffix = ".unfinished-"
	formerSuffix     = ".former-"
)

// CheckVacant refuses a raft directory that holds anything.
func CheckVacant(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		return fmt.Errorf("%s is not empty: stop its member and move it aside, or take another directory", dir)
	}
	return nil
}

// WriteRefounded makes the raft directory of the only member of a state that fsm.State.Refound returned. The directory must be vacant, and appears whole or not at all.
func WriteRefounded(dir, kind string, state *fsm.State) error {
	if err := CheckVacant(dir); err != nil {
		return err
	}
	if target, err := filepath.EvalSymlinks(dir); err == nil {
		dir = target
	}
	parent := filepath.Dir(dir)
	if err := owner.MkdirAll(parent, 0o700); err != nil {
		return err
	}
	fresh, err := writeBeside(dir, kind, state)
	if err != nil {
		return err
	}
	// Unlike os.Rename this takes the place of an empty directory. It fails if a member has started there meanwhile.
	if err := syscall.Rename(fresh, dir); err != nil {
		return errors.Join(fmt.Errorf("make %s: %w", dir, err), os.RemoveAll(fresh))
	}
	return syncDirectory(parent)
}

// Replace is WriteRefounded in place of this directory, and returns where that is kept. The two change places in one step: a member that found
// no directory after a crash would found an empty group with the others that lost theirs.
func (s *Stored) Replace(state *fsm.State) (former string, err error) {
	fresh, err := writeBeside(s.dir, s.kind, state)
	if err != nil {
		return "", err
	}
	// It gets its name first, so that the only copy of the former log is never called unfinished.
	former = s.dir + formerSuffix + strings.TrimPrefix(filepath.Base(fresh), filepath.Base(s.dir)+unfinishedSuffix)
	if err := os.Rename(fresh, former); err != nil {
		return "", errors.Join(err, os.RemoveAll(fresh))
	}
	if err := exchangeDirectories(former, s.dir); err != nil {
		return "", errors.Join(fmt.Errorf("%s can't be replaced in one step here (%w) and is as it was: save a snapshot from it, and restore that into another directory",
			s.dir, err), os.RemoveAll(former))
	}
	return former, syncDirectory(filepath.Dir(s.dir))
}

// writeBeside writes a raft directory under a name of its own, to the disk.
func writeBeside(dir, kind string, state *fsm.State) (string, error) {
	fresh, err := os.MkdirTemp(filepath.Dir(dir), filepath.Base(dir)+unfinishedSuffix)
	if err != nil {
		return "", err
	}
	storage, err := openStorage(fresh, kind, slog.New(slog.DiscardHandler))
	if err == nil {
		err = errors.Join(storeRefounded(storage, state), storage.Close(), syncDirectory(fresh))
	}
	if err == nil {
		err = inherit(fresh, dir)
	}
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(fresh))
	}
	return fresh, nil
}

// inherit gives a fresh directory the owner and mode of the one that it is to replace, so that the
// member can open what root has recovered.
func inherit(fresh, dir string) error {
	if info, err := os.Stat(dir); err == nil {
		if err := os.Chmod(fresh, info.Mode().Perm()); err != nil {
			return err
		}
	}
	theirs, err := owner.Of(dir)
	if err != nil {
		return err
	}
	return theirs.Give(fresh)
}

// storeRefounded gives empty stores one snapshot and its term. The log stays empty, so whoever joins is sent that snapshot.
func storeRefounded(storage *Storage, state *fsm.State) error {
	var voters raft.Configuration
	for _, m := range state.Members() {
		if m.GetVoter() {
			voters.Servers = append(voters.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(m.GetId()), Address: raft.ServerAddress(m.GetRaftAddress())})
		}
	}
	// The state machine ignores a leader of a term below its own.
	term := max(state.Term(), 1)
	if err := storage.Stable.Set([]byte("CurrentTerm"), sealNumber(term)); err != nil {
		return err
	}
	// The store wants a transport only to spell addresses.
	_, spelling := raft.NewInmemTransport("")
	sink, err := storage.Snapshots.Create(raft.SnapshotVersionMax, state.Revision(), term, voters, state.Revision(), spelling)
	if err != nil {
		return err
	}
	if _, err := state.WriteTo(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
