package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	"quorate/member"
	"quorate/node"
)

func newRecover(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR",
		Short: "Make one surviving member a group again, after a majority of the disks was lost",
		Long: `Recover makes the member of a data directory the only voter of a new group, with all that its disk holds. What the group acknowledged
without that member is lost. It says so first and asks, keeps the former raft directory, and talks to nobody.

Stop all members before, and recover one only. While a majority of the voters has its disks, use member replace instead: that loses nothing.`,
		Args: cobra.NoArgs,
	}
	var named, address string
	cmd.Flags().StringVar(&named, "member", "", "`ID` of the member, where its directory is of a version that doesn't say")
	cmd.Flags().StringVar(&address, "raft-address", "", "`HOST:PORT` at which the others will reach it (default: as before)")
	stored, refounding, confirm := addStoredFlags(cmd), addRefoundFlags(cmd), &confirmation{}
	confirm.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if address != "" && (member.CheckHostPort(address) != nil || member.Unspecified(address)) {
			return fmt.Errorf("--raft-address: must be a HOST:PORT that others can reach, got %q", address)
		}
		if err := refounding.check(o); err != nil {
			return err
		}
		directory, replayed, err := stored.open(cmd.Context(), o)
		if err != nil {
			return err
		}
		defer closeQuietly(directory)
		id, address, err := survivor(replayed.State, directory.Member, named, address)
		if err != nil {
			return err
		}
		next, err := refounding.plan(o, replayed.State, id, address, endOfLog(id, replayed))
		if err != nil {
			return err
		}
		if err := confirm.ask(o, "make "+id+" the only voter of a new group"); err != nil {
			return err
		}
		if err := cmd.Context().Err(); err != nil {
			return err
		}
		former, err := directory.Replace(next)
		if err != nil {
			return fmt.Errorf("--data-dir: %w", err)
		}
		return o.showRefounded(next, former)
	}
	return cmd
}

// survivor returns the id and the raft address of the member that is recovered: by the flags, or else by its directory.
func survivor(state *fsm.State, owner, member, address string) (string, string, error) {
	var ids []string
	for _, m := range state.Members() {
		if !fsm.Departed(m) {
			ids = append(ids, m.GetId())
		}
	}
	if owner == "" && member == "" && len(ids) == 1 {
		owner = ids[0]
	}
	if owner == "" && !slices.Contains(ids, member) {
		return "", "", fmt.Errorf("--member: the directory doesn't say whose it is; give one of %s", strings.Join(ids, ", "))
	}
	if member = cmp.Or(member, owner); owner != "" && member != owner {
		return "", "", fmt.Errorf("--member: the directory is that of %s, not of %s", owner, member)
	}
	record, _ := state.Member(member)
	if address = cmp.Or(address, record.GetRaftAddress()); address == "" {
		return "", "", fmt.Errorf("--raft-address: missing; %s is not in the group where its log ends", member)
	}
	return member, address, nil
}

// endOfLog says how far a disk got, by which the best of several is chosen.
func endOfLog(member string, r *node.Replayed) string {
	written := ""
	if !r.Written.IsZero() {
		written = ", written " + moment(timestamppb.New(r.Written))
	}
	return fmt.Sprintf("The log of %s is read up to entry %d of term %d%s. Its last entries count even if they were never acknowledged.\nThat makes",
		member, r.Index, r.Term, written)
}

// storedFlags name the data directory of a member that doesn't run.
type storedFlags struct {
	dataDir string
	upTo    uint64
}

func addStoredFlags(cmd *cobra.Command) *storedFlags {
	f := &storedFlags{}
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "data directory `DIR` of a member that doesn't run")
	cmd.Flags().Uint64Var(&f.upTo, "up-to", 0, "read the log only up to this `ENTRY`, where the next is damaged (default: all)")
	must(cmd.MarkFlagDirname("data-dir"))
	return f
}

// open returns the directory, which the caller closes, and what it holds.
func (f *storedFlags) open(ctx context.Context, o *options) (*node.Stored, *node.Replayed, error) {
	if f.dataDir == "" {
		return nil, nil, errors.New("--data-dir: missing; give what the member's configuration has as dataDir")
	}
	directory, err := node.OpenStored(filepath.Join(f.dataDir, "raft"))
	if err != nil {
		return nil, nil, fmt.Errorf("--data-dir: %w", err)
	}
	progress := &bar{}
	replayed, err := directory.Replay(ctx, f.upTo, func(done, all uint64) {
		if done == 1 {
			progress = o.newBar("reading the log", all, false)
		}
		progress.set(done)
	})
	progress.end()
	if unreadable := (*node.UnreadableEntry)(nil); errors.As(err, &unreadable) && unreadable.Index > 1 {
		err = fmt.Errorf("%w; --up-to %d gives up the rest", err, unreadable.Index-1)
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("--data-dir: %w", err), directory.Close())
	}
	return directory, replayed, nil
}
