package main

import (
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/status"

	"quorate/origins/mount"
	quoratev1 "quorate/proto/quorate/v1"
)

func newOriginMount(o *options) *cobra.Command {
	var cfg mount.Config
	var stale string
	cmd := &cobra.Command{
		Use: "mount DIR", Short: "Show the tree as a read-only file system, until interrupted (Linux)",
		Long: "Mount shows the tree in an empty directory, until SIGINT or SIGTERM. An open file keeps its version: " +
			"a fail-over is a pause, and a file that changed under a reader is ESTALE. " +
			"Name all members in --addr, so that it goes on when one is lost.",
		Example: "  quorate origin mount /mnt/recipes --path /recipes --stale refuse",
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
	}
	cmd.Flags().StringVar(&cfg.Path, "path", "/", "the directory of the tree to show")
	cmd.Flags().StringVar(&stale, "stale", "serve", "what to do with a cached file whose origins do not answer: serve, or refuse (EIO)")
	cmd.Flags().BoolVar(&cfg.AllowOther, "allow-other", false, "let all users of this machine read, with the rights of --cert; Samba needs it")
	cmd.Flags().BoolVar(&cfg.Hidden, "hidden", false, "also list Thumbs.db, ~$*, .snapshot and the like")
	must(cmd.RegisterFlagCompletionFunc("stale", cobra.FixedCompletions([]string{"serve", "refuse"}, cobra.ShellCompDirectiveNoFileComp)))
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		if stale != "serve" && stale != "refuse" {
			return fmt.Errorf("--stale: %q is neither serve nor refuse", stale)
		}
		if !strings.HasPrefix(cfg.Path, "/") {
			return fmt.Errorf("--path: %q does not begin with /: give a path of the tree, like /recipes", cfg.Path)
		}
		group, err := o.connect(redialSoon)
		if err != nil {
			return err
		}
		defer group.Close()
		// The mount chooses among members itself: it knows which answers are worth a wait.
		for _, member := range group.members {
			cfg.Members = append(cfg.Members, quoratev1.NewFileServiceClient(member))
		}
		cfg.Dir, cfg.RefuseStale = arguments[0], stale == "refuse"
		cfg.Logger = slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
		err = mount.Serve(cmd.Context(), cfg, func() {
			o.say("mounted %s at %s; interrupt to unmount", singleLine(cfg.Path), singleLine(cfg.Dir))
		})
		if _, remote := status.FromError(err); err != nil && remote {
			return &remoteError{endpoint: strings.Join(o.endpoints, ","), unreached: !answered(err), err: err}
		}
		return err
	}
	return cmd
}

// redialSoon finds a member that is back within a second. By default that takes up to two minutes.
var redialSoon = grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: firstPause, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
	MinConnectTimeout: reachTimeout,
})
