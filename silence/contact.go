package silence

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	"quorate/node"
)

// saveInterval is how often the last contact goes to the disk. After a crash of all members, the
// time without a quorum seems to begin up to so much too early.
const saveInterval = 10 * time.Second

// listen notes when the member last heard a leader, or was one. Raft takes a vote for a contact too,
// and knows no leader then.
func (r *Recorder) listen(n *node.Node) {
	if leader := n.Leader(); leader == "" || leader == n.ID() && !n.IsLeader() {
		return
	}
	if age := n.QuorumContact(); age < node.NeverHeard {
		r.note(r.clock.Elapsed() - age)
	}
}

func (r *Recorder) note(contact time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ever || contact > r.contact {
		r.contact, r.ever = contact, true
	}
}

func (r *Recorder) lastContact() (reading time.Duration, ever bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.contact, r.ever
}

// load reads the last contact of an earlier process. It is the file's time of modification, which
// needs no sync and can't be half written.
func (r *Recorder) load() {
	if info, err := os.Stat(r.file); err == nil {
		r.loaded = r.clock.Elapsed() - max(r.clock.Wall().Sub(info.ModTime()), 0)
		r.note(r.loaded)
	}
}

// corrected moves a contact that is known from the file alone to the last thing in the history, which
// a quorum has recorded: the file may be older. Other members' clocks can't move it further than that.
func (r *Recorder) corrected(contact time.Duration, state *fsm.State) time.Duration {
	if contact != r.loaded {
		return contact
	}
	var times []*timestamppb.Timestamp
	for _, c := range state.LevelChanges("", 1) {
		times = append(times, c.GetAt())
	}
	for _, m := range state.Members() {
		for _, s := range state.Silences(1, m.GetId()) {
			times = append(times, s.GetSince(), s.GetUntil())
		}
	}
	var later time.Duration
	for _, t := range times {
		later = max(later, t.AsTime().Sub(r.wall(contact)))
	}
	return contact + min(later, saveInterval)
}

// keepSaved saves the last contact whenever it has moved on by saveInterval, and when ctx ends.
func (r *Recorder) keepSaved(ctx context.Context) {
	look := time.NewTicker(lookInterval)
	defer look.Stop()
	saved, once := r.lastContact()
	for failed := false; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-look.C:
		}
		contact, ever := r.lastContact()
		if !ever || once && contact-saved < saveInterval && ctx.Err() == nil {
			continue
		}
		err := r.save(contact)
		if err != nil && !failed {
			r.logger.Warn("the time of the last contact is not saved: after a restart a time without a quorum may be shown wrongly", "error", err)
		}
		saved, once, failed = contact, true, err != nil
	}
}

func (r *Recorder) save(contact time.Duration) error {
	at := r.wall(contact)
	if err := os.Chtimes(r.file, at, at); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.WriteFile(r.file, nil, 0o600); err != nil {
		return err
	}
	return os.Chtimes(r.file, at, at)
}
