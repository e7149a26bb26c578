package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

func newTopologySwap(o *options) *cobra.Command {
	draft, swap := &draftFlags{}, &quoratev1.PlanChangeRequest_Swap{}
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "swap SET",
		Short: "Make a Backup the Primary of its set, unless clients would have no Healthy server then",
		Long: `Swap publishes the current topology with the roles of one set swapped. If clients would have no Healthy server afterwards, it says
why. At a terminal it then asks; elsewhere it changes nothing and ends with exit code 3, unless --accept-outage is given.`,
		Example: `  quorate topology swap line-a
  quorate topology swap line-a --to m2 --dry-run`,
		Args: cobra.ExactArgs(1), ValidArgsFunction: o.completeSets,
	}
	cmd.Flags().StringVar(&swap.To, "to", "", "the `SERVER` that becomes the Primary (default: the fittest Backup)")
	must(cmd.RegisterFlagCompletionFunc("to", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return o.completeMembers(cmd, nil, begun)
	}))
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the plan, and change nothing")
	draft.addExpect(cmd)
	outage := addOutageFlags(cmd, o)
	outage.strict = true
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		swap.Set = arguments[0]
		return o.topology(func(client quoratev1.TopologyServiceClient) error {
			expect, err := draft.expected(cmd, o, client)
			if err != nil {
				return err
			}
			planned, err := client.PlanChange(cmd.Context(), &quoratev1.PlanChangeRequest{ExpectedGeneration: &expect, Change: &quoratev1.PlanChangeRequest_Swap_{Swap: swap}})
			switch {
			case status.Code(err) == codes.Unimplemented:
				return fmt.Errorf("this member is too old to plan a swap; ask another, or publish the swapped topology: %w", err)
			case reasonOf(err) == fsm.ReasonGenerationConflict && o.requestID != "" && !dryRun:
				return o.swappedBefore(cmd.Context(), client, expect, err)
			case err != nil:
				return err
			case dryRun:
				return o.show(planned, func(p *printer) { printTopologyPlan(p, planned.GetPlan()) })
			}
			outage.warn(planned.GetPlan().GetOutages())
			if err := outage.decide(planned.GetPlan().GetOutages()); err != nil {
				return err
			}
			answer, err := client.PublishTopology(cmd.Context(), &quoratev1.PublishTopologyRequest{
				RequestId: o.newRequestID(), ExpectedGeneration: &expect, Topology: planned.GetDraft(),
			})
			if err != nil {
				return err
			}
			return o.show(answer, func(p *printer) {
				p.line("%s is the Primary of %s", planned.GetTo(), swap.GetSet())
				printPublished(p, answer.GetGeneration())
			})
		})
	}
	return cmd
}

// swappedBefore gives a swap that is repeated under its request id its first answer. For any other the conflict stands.
func (o *options) swappedBefore(ctx context.Context, client quoratev1.TopologyServiceClient, expect uint64, conflict error) error {
	next, err := client.GetTopology(ctx, &quoratev1.GetTopologyRequest{Generation: expect + 1})
	if err != nil || next.GetGeneration().GetPublishRequestId() != o.requestID {
		return conflict
	}
	answer := &quoratev1.PublishTopologyResponse{Header: next.GetHeader(), Generation: next.GetGeneration()}
	return o.show(answer, func(p *printer) { printPublished(p, answer.GetGeneration()) })
}

// completeSets offers the sets of the current topology.
func (o *options) completeSets(cmd *cobra.Command, arguments []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(arguments) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return o.offer(cmd, begun, func(ctx context.Context, group *connection) (found []cobra.Completion, err error) {
		answer, err := quoratev1.NewTopologyServiceClient(group).GetTopology(ctx, &quoratev1.GetTopologyRequest{Read: asItIs})
		for _, set := range answer.GetGeneration().GetTopology().GetSets() {
			found = append(found, set.GetId())
		}
		return found, err
	})
}
