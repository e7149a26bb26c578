package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/rpc"
)

// fileTimeout is --timeout of commands that make members ask origins, unless it is given. A member
// takes 11 s to confirm that an origin hangs, and a second member shall have that time too.
const fileTimeout = 30 * time.Second

// withFiles makes the RunE of such a command.
func (o *options) withFiles(do originCall) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, arguments []string) error {
		if !cmd.Flags().Changed("timeout") {
			o.timeout = fileTimeout
		}
		return o.withOrigins(do)(cmd, arguments)
	}
}

// withPath makes the RunE of one whose first argument is a path of the tree; without any it is /.
func (o *options) withPath(do func(ctx context.Context, c originClients, path string, more []string) error) func(*cobra.Command, []string) error {
	return o.withFiles(func(ctx context.Context, c originClients, arguments []string) error {
		if len(arguments) == 0 {
			return do(ctx, c, "/", nil)
		}
		path, err := treePath(arguments[0])
		if err != nil {
			return err
		}
		return do(ctx, c, path, arguments[1:])
	})
}

// treePath takes a path with or without its first and last slash. All else is the member's to judge.
func treePath(typed string) (string, error) {
	switch {
	case typed == "":
		return "", errors.New("PATH: is empty; paths are like /recipes/today.xml")
	case !utf8.ValidString(typed):
		return "", fmt.Errorf("PATH: %q is not UTF-8", typed)
	}
	return "/" + strings.TrimSuffix(strings.TrimPrefix(typed, "/"), "/"), nil
}

// asksOrigins tells whether a request makes a member ask origins. None of these changes anything.
func asksOrigins(request any) bool {
	switch request.(type) {
	case *quoratev1.ListFilesRequest, *quoratev1.StatFileRequest, *quoratev1.RouteFileRequest,
		*quoratev1.GetOriginHealthRequest, *quoratev1.CheckOriginsRequest:
		return true
	}
	return false
}

// originsAreSilent tells whether a member is well, and failed a call because its origins are not.
func originsAreSilent(err error) bool {
	reason := reasonOf(err)
	return reason == rpc.ReasonOriginsUnavailable || reason == rpc.ReasonAbsenceNotProven
}

// pathVerb begins a command whose argument is a path of the tree.
func (o *options) pathVerb(use, short string) *cobra.Command {
	return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1), ValidArgsFunction: o.completePath}
}

// completePath offers the entries of the directory that is typed so far.
func (o *options) completePath(cmd *cobra.Command, arguments []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(arguments) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	if begun == "" {
		begun = "/"
	}
	typed := begun[:strings.LastIndexByte(begun, '/')+1]
	offered, directive := o.offer(cmd, begun, func(ctx context.Context, group *connection) (found []cobra.Completion, err error) {
		page, err := quoratev1.NewFileServiceClient(group).ListFiles(ctx, &quoratev1.ListFilesRequest{Path: "/" + strings.Trim(typed, "/")})
		for _, f := range page.GetFiles() {
			if name := entryName(f); !strings.ContainsFunc(name, input.Steers) {
				found = append(found, typed+name)
			}
		}
		return found, err
	})
	if len(offered) == 1 && strings.HasSuffix(offered[0], "/") {
		directive |= cobra.ShellCompDirectiveNoSpace
	}
	return offered, directive
}

func addFreshFlag(cmd *cobra.Command, fresh *bool) {
	cmd.Flags().BoolVar(fresh, "fresh", false, "ask the origins now, whatever they said in the last 5 s")
}

func newOriginStat(o *options) *cobra.Command {
	cmd := o.pathVerb("stat PATH", "Describe a file or directory: size, version, checksum, origins")
	cmd.Example = "  quorate origin stat /recipes/today.xml --fresh"
	var fresh bool
	addFreshFlag(cmd, &fresh)
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, path string, _ []string) error {
		answer, err := c.StatFile(ctx, &quoratev1.StatFileRequest{Path: path, Fresh: fresh})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { printFile(p, answer.GetFile()) })
	})
	return cmd
}

func newOriginRoute(o *options) *cobra.Command {
	cmd := o.pathVerb("route PATH", "Show which origin a file would be read from, and why")
	cmd.Long = "Route lists the origins that could hold a file, in the order in which the asked member would try them. Each member has its own view."
	cmd.Example = "  quorate origin route /recipes/today.xml"
	var fresh bool
	addFreshFlag(cmd, &fresh)
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, path string, _ []string) error {
		answer, err := c.RouteFile(ctx, &quoratev1.RouteFileRequest{Path: path, Fresh: fresh})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { printRoute(p, path, answer) })
	})
	return cmd
}
