package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"quorate/member"
	"quorate/node"
)

func newSnapshotRestore(o *options) *cobra.Command {
	var file string
	var set []string
	cmd := &cobra.Command{
		Use:   "restore FILE --config FILE",
		Short: "Found a new group from a snapshot file",
		Long: `Restore writes the data directory of one member, as its configuration describes it, and talks to nobody. That member is the only voter of a new group.
Restore on one member only: the others start empty, and join with member add and member promote.`,
		Example: `  quorate snapshot restore plant.snap --config m1.yaml
  quorate snapshot restore plant.snap --config m1.yaml --topology moved.yaml   # at other addresses`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeAnyFile,
	}
	addConfigFlag(cmd, &file)
	addSetFlag(cmd, &set)
	refounding := addRefoundFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		if file == "" {
			return errors.New("--config: missing; name the configuration of the member that is to found the new group")
		}
		if err := refounding.check(o); err != nil {
			return err
		}
		s, err := member.LoadSettings(file, os.Environ(), set)
		if err != nil {
			return err
		}
		dir := filepath.Join(s.DataDir, "raft")
		if err := node.CheckVacant(dir); err != nil {
			return fmt.Errorf("dataDir: %w", err)
		}
		state, err := o.readSnapshot(cmd.Context(), arguments[0])
		if err != nil {
			return err
		}
		next, err := refounding.plan(o, state, s.Member, s.Raft.Advertise, arguments[0]+" is of")
		if err != nil {
			return err
		}
		if err := cmd.Context().Err(); err != nil {
			return err
		}
		if err := node.WriteRefounded(dir, s.Storage.LogStore, next); err != nil {
			return fmt.Errorf("dataDir: %w", err)
		}
		return o.showRefounded(next, "")
	}
	return cmd
}
