package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// tagPage is how many tags are asked for at a time, and the most that a member gives.
	tagPage           = 1000
	defaultBrowseTags = 1000
)

func newSource(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "source", Short: "Sources: the plant's OPC UA servers, whose tags the servers of a set show",
		Long: `A set of the topology names its sources, and each of its servers keeps a connection to each. These commands show how they are reached
and what they hold. To change them, publish a topology.`,
		Example: "  quorate source ls\n  quorate source browse 'ns=4;s=Tank1'\n  quorate source diff kepware",
		Args:    cobra.ArbitraryArgs, RunE: noVerb,
	}
	cmd.AddCommand(newSourceLs(o), newSourceCheck(o), newSourceBrowse(o), newSourceDiff(o))
	return cmd
}

// withSources makes the RunE of a command for which members may have to wait for sources.
func (o *options) withSources(do func(context.Context, quoratev1.SourceServiceClient, []string) error) func(*cobra.Command, []string) error {
	return o.withFiles(func(ctx context.Context, c originClients, arguments []string) error {
		return do(ctx, quoratev1.NewSourceServiceClient(c.group), arguments)
	})
}

func (o *options) completeSource(cmd *cobra.Command, arguments []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(arguments) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return o.offerOfSets(cmd, begun, func(set *quoratev1.RedundantSet) (found []cobra.Completion) {
		for _, source := range set.GetSources() {
			found = append(found, cobra.CompletionWithDesc(source.GetId(), "of "+set.GetId()))
		}
		return found
	})
}

func (o *options) offerOfSets(cmd *cobra.Command, begun string, of func(*quoratev1.RedundantSet) []cobra.Completion) ([]cobra.Completion, cobra.ShellCompDirective) {
	return o.offer(cmd, begun, func(ctx context.Context, group *connection) (found []cobra.Completion, err error) {
		answer, err := quoratev1.NewTopologyServiceClient(group).GetTopology(ctx, &quoratev1.GetTopologyRequest{Read: asItIs})
		for _, set := range answer.GetGeneration().GetTopology().GetSets() {
			found = append(found, of(set)...)
		}
		return found, err
	})
}

func (o *options) addSourceSetFlag(cmd *cobra.Command) *string {
	set := cmd.Flags().String("set", "", "only the sources of this `SET`")
	must(cmd.RegisterFlagCompletionFunc("set", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return o.offerOfSets(cmd, begun, func(set *quoratev1.RedundantSet) []cobra.Completion { return []cobra.Completion{set.GetId()} })
	}))
	return set
}

func newSourceLs(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "ls", Aliases: []string{"list"}, Short: "Show how each server reaches each source", Args: cobra.NoArgs}
	set := o.addSourceSetFlag(cmd)
	namespaces := cmd.Flags().Bool("namespaces", false, "show the group's table of namespaces instead")
	cmd.RunE = o.withSources(func(ctx context.Context, c quoratev1.SourceServiceClient, _ []string) error {
		// What servers reach is wanted all the more when there is no leader.
		answer, err := c.ListSources(ctx, &quoratev1.ListSourcesRequest{Read: asItIs, Set: *set})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) {
			if *namespaces {
				printNamespaces(p, answer.GetNamespaces(), *set)
			} else {
				printSources(p, answer.GetSources())
			}
		})
	})
	return cmd
}

func newSourceCheck(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "check [ID]", Short: "Have all servers ask one source, or all, for a sign of life now", Example: "  quorate source check --exit-code",
		Args: cobra.MaximumNArgs(1), ValidArgsFunction: o.completeSource,
	}
	set := o.addSourceSetFlag(cmd)
	exit := cmd.Flags().Bool("exit-code", false, "end with exit code 3 unless every server answers and reaches every source")
	cmd.RunE = o.withSources(func(ctx context.Context, c quoratev1.SourceServiceClient, ids []string) error {
		answer, err := c.CheckSources(ctx, &quoratev1.CheckSourcesRequest{Set: *set, Source: strings.Join(ids, "")})
		if err != nil {
			return err
		}
		var trouble []string
		for _, s := range answer.GetSources() {
			for _, state := range s.GetStates() {
				if state.GetState() != sourceConnected {
					trouble = append(trouble, fmt.Sprintf("source %s is %s at %s", s.GetSource().GetId(), state.GetState(), state.GetMember()))
				}
			}
		}
		if err = o.show(answer, func(p *printer) { printSources(p, answer.GetSources()) }); err == nil && *exit && len(trouble) > 0 {
			return &unmetError{strings.Join(trouble, ", ")}
		}
		return err
	})
	return cmd
}

func newSourceBrowse(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "browse [NODE]", Short: "List the sources' nodes below Objects, or below a node, with their values",
		Example: "  quorate source browse --server m2 'ns=4;s=Tank1'", Args: cobra.MaximumNArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
	}
	server := cmd.Flags().String("server", "", "the `SERVER` whose view is shown (default: the first that reaches a source)")
	must(cmd.RegisterFlagCompletionFunc("server", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return o.completeMembers(cmd, nil, begun)
	}))
	limit := cmd.Flags().Uint32("limit", defaultBrowseTags, "the most nodes to show")
	cmd.RunE = o.withSources(func(ctx context.Context, c quoratev1.SourceServiceClient, nodes []string) (err error) {
		if *limit == 0 {
			return errors.New("--limit: give 1 or more")
		}
		request := &quoratev1.BrowseTagsRequest{Server: *server, Node: strings.Join(nodes, "")}
		if request.GetServer() == "" {
			if request.Server, err = serverWithSources(ctx, c); err != nil {
				return err
			}
		}
		all := &quoratev1.BrowseTagsResponse{More: true}
		for all.GetMore() && request.GetOffset() < *limit {
			request.Limit = min(tagPage, *limit-request.GetOffset())
			page, err := c.BrowseTags(ctx, request)
			if err != nil {
				return err
			}
			all.Header, all.Tags, all.More = page.GetHeader(), append(all.Tags, page.GetTags()...), page.GetMore()
			request.Offset += request.GetLimit()
		}
		return o.show(all, func(p *printer) { printTags(p, all) })
	})
	return cmd
}

// serverWithSources returns the first server that reaches a source, or else the first that has one.
func serverWithSources(ctx context.Context, c quoratev1.SourceServiceClient) (string, error) {
	answer, err := c.ListSources(ctx, &quoratev1.ListSourcesRequest{Read: asItIs})
	if err != nil {
		return "", err
	}
	var states []*quoratev1.SourceState
	for _, s := range answer.GetSources() {
		states = append(states, s.GetStates()...)
	}
	if len(states) == 0 {
		return "", &unmetError{noSources}
	}
	return states[max(slices.IndexFunc(states, func(s *quoratev1.SourceState) bool { return s.GetState() == sourceConnected }), 0)].GetMember(), nil
}

func newSourceDiff(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "diff ID [A B]", Short: "Compare what two servers, or two URLs, show of a source",
		Long: `Diff compares namespaces, nodes, names, types and values. A and B are servers of the set, or URLs that the source has in the topology;
without them it takes two servers that have other URLs, or else the first two URLs. Each value is read twice: one that moves is listed
only if it is a number, and farther from the other than both moved. Up to 10,000 nodes are compared, those nearest to the top.`,
		Example: "  quorate source diff kepware --exit-code\n  quorate source diff kepware m1 m2 --node 'ns=4;s=Channel1'",
		Args:    cobra.RangeArgs(1, 3), ValidArgsFunction: o.completeSource,
	}
	set := o.addSourceSetFlag(cmd)
	node := cmd.Flags().String("node", "", "compare only what is below this `NODE`")
	exit := cmd.Flags().Bool("exit-code", false, "end with exit code 3 if they differ")
	cmd.RunE = o.withSources(func(ctx context.Context, c quoratev1.SourceServiceClient, arguments []string) error {
		request := &quoratev1.DiffSourceRequest{Set: *set, Source: arguments[0], Node: *node}
		switch len(arguments) {
		case 2:
			return errors.New("give two servers or URLs after the source, or none")
		case 3:
			request.A, request.B = arguments[1], arguments[2]
		}
		answer, err := c.DiffSource(ctx, request)
		if err != nil {
			return err
		}
		if err = o.show(answer, func(p *printer) { printSourceDiff(p, answer) }); err == nil && *exit && answer.GetTotal() > 0 {
			return &unmetError{counted(int(answer.GetTotal()), "difference")}
		}
		return err
	})
	return cmd
}
