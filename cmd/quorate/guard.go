package main

import (
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"quorate/gateway/guard"
)

// guardCommand starts this program as a member's guard. Only main sets it: a test that calls run
// is another program.
var guardCommand []string

func newGuard(o *options) *cobra.Command {
	return &cobra.Command{
		Use:    "guard",
		Short:  "Act for a member that hangs or has died; the member starts it",
		Hidden: true,
		Args:   cobra.NoArgs,
		// It is no client, whatever the member's environment has for clients.
		PersistentPreRun: func(*cobra.Command, []string) {},
		RunE: func(*cobra.Command, []string) error {
			return guard.Run(os.Stdin, slog.New(slog.NewTextHandler(o.std.err, nil)))
		},
	}
}
