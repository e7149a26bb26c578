package main

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"quorate/member"
)

func newServe(o *options) *cobra.Command {
	var file string
	var set []string
	cmd := &cobra.Command{
		Use:   "serve --config FILE",
		Short: "Run one member",
		Long: `Serve runs one member from a configuration file. Flags (--set) go over the environment (QUORATE_…, such as
QUORATE_RAFT_ADDRESS for raft.address) and the environment over the file.

The first SIGINT or SIGTERM stops it in order: it says so over OPC UA, finishes the calls in flight, hands the leadership
over and leaves. The second one ends it at once.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if file == "" {
				return errors.New("--config: missing")
			}
			s, err := member.LoadSettings(file, os.Environ(), set)
			if err != nil {
				return err
			}
			paceCollector()
			s.SetGuard(guardCommand)
			running, err := member.Open(s, buildVersion(), member.NewLogger(s, o.std.err))
			if err != nil {
				return err
			}
			return running.RunUntil(cmd.Context())
		},
	}
	addConfigFlag(cmd, &file)
	addSetFlag(cmd, &set)
	return cmd
}
