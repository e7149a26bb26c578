package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/owner"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/rpc"
)

func newSnapshotSave(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save the state of the group to a file, from any member or from a data directory",
		Long: `Save streams the state of one revision from a member, which takes an administrator. The file is read back and checked before it gets its name,
so a save that fails leaves an earlier file as it was. --timeout bounds silence, and not the whole.`,
		Example: `  quorate snapshot save plant.snap
  quorate snapshot save plant.snap --consistency local          # where the group has no leader
  quorate snapshot save plant.snap --data-dir /var/lib/quorate  # of a member that doesn't run`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeAnyFile,
	}
	read, stored := addReadFlags(cmd), addStoredFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		write, err := o.snapshotSource(cmd, read, stored)
		if err != nil {
			return err
		}
		state, err := o.saveSnapshot(cmd.Context(), arguments[0], write)
		if err != nil {
			return err
		}
		contents := contentsOf(state)
		return o.showPlain(contents, func(p *printer) {
			p.line("saved and checked %s", arguments[0])
			contents.print(p)
		})
	}
	return cmd
}

// snapshotSource returns what writes the snapshot that the flags ask for.
func (o *options) snapshotSource(cmd *cobra.Command, read *readFlags, stored *storedFlags) (func(*os.File) error, error) {
	if !cmd.Flags().Changed("data-dir") {
		if cmd.Flags().Changed("up-to") {
			return nil, errors.New("--up-to: only with --data-dir")
		}
		options, err := read.options()
		return func(file *os.File) error { return o.fetchSnapshot(cmd.Context(), options, file) }, err
	}
	for _, flag := range []string{"addr", "consistency", "max-staleness", "min-revision"} {
		if cmd.Flags().Changed(flag) {
			return nil, fmt.Errorf("--%s: not with --data-dir, which asks no member", flag)
		}
	}
	return func(file *os.File) error {
		directory, replayed, err := stored.open(cmd.Context(), o)
		if err != nil {
			return err
		}
		_, err = replayed.State.WriteTo(file)
		return errors.Join(err, directory.Close())
	}, nil
}

// saveSnapshot has a file written that only its owner may read, and gives it its name once it is on the disk and checked.
func (o *options) saveSnapshot(ctx context.Context, name string, write func(*os.File) error) (_ *fsm.State, err error) {
	if info, err := os.Lstat(name); name == "" || name == "-" || err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("FILE: %q is no plain file; name one, such as plant.snap", name)
	}
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return nil, fmt.Errorf("FILE: %w", err)
	}
	defer closeQuietly(dir)
	file, err := os.CreateTemp(dir.Name(), filepath.Base(name)+".unfinished-")
	if err != nil {
		return nil, fmt.Errorf("FILE: %w", err)
	}
	defer func() {
		if err != nil {
			_ = os.Remove(file.Name()) // If it stays, its name says what it is.
		}
	}()
	if former, err := os.Stat(name); err == nil && former.Mode()&0o007 == 0 { // It has hashes of passwords: never for everyone.
		if err := owner.Keep(file, name); err != nil {
			return nil, fmt.Errorf("FILE: %w", err)
		}
	}
	if err := errors.Join(write(file), file.Sync(), file.Close()); err != nil {
		return nil, err
	}
	state, err := o.readSnapshot(ctx, file.Name())
	if err != nil {
		return nil, err
	}
	if len(state.Members()) == 0 {
		return nil, errors.New("--addr: the member that answered holds nothing of a group; ask another")
	}
	if err := os.Rename(file.Name(), name); err != nil {
		return nil, fmt.Errorf("FILE: %w", err)
	}
	return state, dir.Sync()
}

// fetchSnapshot writes a member's state to a file. Where the stream breaks it begins again, at the next member that answers.
func (o *options) fetchSnapshot(ctx context.Context, read *quoratev1.ReadOptions, file *os.File) error {
	group, err := o.connect()
	if err != nil {
		return err
	}
	defer group.Close()
	for attempt := 0; ; attempt++ {
		// A small read finds a member that can answer, and waits for an election, as every other command does.
		_, err := quoratev1.NewPartitionServiceClient(group).GetPartitionSettings(ctx, &quoratev1.GetPartitionSettingsRequest{Read: read})
		if reasonOf(err) == rpc.ReasonNoLeader {
			return fmt.Errorf("%w; --consistency local saves what a member has without one", err)
		}
		if err != nil {
			return err
		}
		at := int(group.current.Load())
		err = o.receiveSnapshot(ctx, group.members[at], read, file)
		if _, remote := status.FromError(err); err == nil || !remote {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		older := status.Code(err) == codes.Unimplemented
		if older {
			err = status.Error(codes.Unimplemented, "this member's version sends no snapshots: stop it, and save with --data-dir")
		}
		if attempt == len(group.members) || judge(true, err) == final && !older {
			return &remoteError{endpoint: group.endpoints[at], err: err}
		}
		group.current.Store(int64((at + 1) % len(group.members)))
	}
}

// receiveSnapshot makes the file what one member sends, for as long as bytes flow.
func (o *options) receiveSnapshot(ctx context.Context, member *grpc.ClientConn, read *quoratev1.ReadOptions, file *os.File) (err error) {
	if err := file.Truncate(0); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	silence := time.AfterFunc(o.timeout, func() { cancel(status.Errorf(codes.DeadlineExceeded, "nothing came for %s", o.timeout)) })
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		silence.Stop()
		cancel(nil)
	}()
	stream, err := quoratev1.NewSnapshotServiceClient(member).SaveSnapshot(ctx, &quoratev1.SaveSnapshotRequest{Read: read})
	if err != nil {
		return err
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	progress := o.newBar("saving", first.GetSize(), false)
	defer progress.end()
	out := io.MultiWriter(io.NewOffsetWriter(file, 0), &byteMeter{ctx: ctx, bar: progress})
	for {
		silence.Reset(o.timeout)
		piece, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if _, err := out.Write(piece.GetData()); err != nil {
			return err
		}
	}
}
