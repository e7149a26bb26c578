package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"quorate/fsm"
)

func newSnapshot(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Backups: the whole state of the group in one file",
		Args:  cobra.ArbitraryArgs,
		RunE:  noVerb,
	}
	cmd.AddCommand(newSnapshotSave(o), newSnapshotInspect(o), newSnapshotRestore(o))
	return cmd
}

// completeAnyFile leaves completion to the shell, which the root command turns off.
var completeAnyFile = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)

func newSnapshotInspect(o *options) *cobra.Command {
	var document bool
	cmd := &cobra.Command{
		Use:               "inspect FILE",
		Short:             "Check a snapshot file and say what it holds",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeAnyFile,
	}
	cmd.Flags().BoolVar(&document, "document", false, "print only the topology, in the form that restore --topology and topology publish read")
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		state, err := o.readSnapshot(cmd.Context(), arguments[0])
		if err != nil {
			return err
		}
		if !document {
			contents := contentsOf(state)
			return o.showPlain(contents, contents.print)
		}
		if state.CurrentGeneration() == nil {
			return fmt.Errorf("--document: %s holds no topology", arguments[0])
		}
		raw, err := formatDocument(state.CurrentGeneration().GetTopology(), o.output)
		if err != nil {
			return err
		}
		_, err = o.std.out.Write(raw)
		return err
	}
	return cmd
}

// readSnapshot reads a file as a member would: checksum, records and all invariants.
func (o *options) readSnapshot(ctx context.Context, name string) (*fsm.State, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("FILE: %w", err)
	}
	defer closeQuietly(file)
	info, err := file.Stat()
	if err != nil {
		return nil, fmt.Errorf("FILE: %w", err)
	}
	if info.IsDir() {
		return nil, fmt.Errorf("FILE: %s is a directory; snapshot save --data-dir makes a file of a data directory", name)
	}
	progress := o.newBar("checking", uint64(info.Size()), false)
	defer progress.end()
	state, err := fsm.Restore(io.TeeReader(file, &byteMeter{ctx: ctx, bar: progress}))
	if errors.Is(err, fsm.ErrCorrupt) {
		return nil, fmt.Errorf("%s: %w; it must be byte for byte what snapshot save wrote, neither packed nor copied as text", name, err)
	}
	return state, err
}

// byteMeter shows on a bar how much was written to it, and fails once its context has ended.
type byteMeter struct {
	ctx  context.Context
	bar  *bar
	done uint64
}

func (m *byteMeter) Write(p []byte) (int, error) {
	m.done += uint64(len(p))
	m.bar.set(m.done)
	return len(p), m.ctx.Err()
}

// stateContents is what people are told of a state. Numbers of 64 bits are strings in JSON, as in every answer of a member.
type stateContents struct {
	Group      string        `json:"group"`
	Revision   uint64        `json:"revision,string"`
	Generation uint64        `json:"generation,string"`
	Partitions int           `json:"partitions"`
	Migrating  int           `json:"migrating"`
	Members    []stateMember `json:"members"`
	Digest     string        `json:"digest"`
}

type stateMember struct {
	ID          string `json:"id"`
	RaftAddress string `json:"raftAddress"`
	Voter       bool   `json:"voter"`
}

func contentsOf(state *fsm.State) stateContents {
	digest := state.Digest()
	c := stateContents{
		Group: state.GroupID(), Revision: state.Revision(), Generation: state.CurrentGeneration().GetNumber(),
		Members: []stateMember{}, Digest: hex.EncodeToString(digest[:]),
	}
	c.Partitions, c.Migrating = state.PartitionCount()
	for _, m := range state.Members() {
		if !fsm.Departed(m) {
			c.Members = append(c.Members, stateMember{ID: m.GetId(), RaftAddress: m.GetRaftAddress(), Voter: m.GetVoter()})
		}
	}
	return c
}

func (c stateContents) print(p *printer) {
	var members []string
	for _, m := range c.Members {
		members = append(members, m.ID+" at "+m.RaftAddress)
	}
	(&columns{}).write(p, [][]cell{
		text("group", c.Group),
		text("revision", c.Revision),
		text("generation", c.Generation),
		text("partitions", fmt.Sprintf("%d (%d migrating)", c.Partitions, c.Migrating)),
		text("members", strings.Join(members, ", ")),
		text("digest", c.Digest),
	})
}
