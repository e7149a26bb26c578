package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"quorate/member"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/rpc"
)

// promotePause is the pause between two attempts to give a vote to a member that catches up.
const promotePause = 500 * time.Millisecond

func newMemberReplace(o *options) *cobra.Command {
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "replace ID [RAFT_ADDRESS]",
		Short: "Take in a member that lost its disk: it catches up as a learner, and gets its vote back",
		Long: `Replace takes in a member that runs with an empty data directory, in place of its former self: at the address that it had, or at a new one.
It stays in the topology. The other voters must have a leader. If this command is interrupted, run it again.`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: o.completeMembers,
	}
	cmd.Flags().DurationVar(&wait, "wait", time.Hour, "how long the member may take to catch up")
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		request := &quoratev1.ReplaceMemberRequest{Id: arguments[0]}
		if len(arguments) > 1 {
			if err := member.CheckHostPort(arguments[1]); err != nil {
				return fmt.Errorf("RAFT_ADDRESS: %w", err)
			}
			request.RaftAddress = arguments[1]
		}
		return o.member(func(client quoratev1.MemberServiceClient) error {
			if _, err := client.ReplaceMember(cmd.Context(), request); err != nil {
				return err
			}
			answer, err := o.promoteWhenReady(cmd.Context(), client, request.GetId(), wait)
			if err != nil {
				return fmt.Errorf("%s is a learner, and the same command goes on from there: %w", request.GetId(), err)
			}
			return o.show(answer, func(p *printer) { p.line("member %s is a voter", request.GetId()) })
		})
	}
	return cmd
}

// promoteWhenReady gives a learner its vote as soon as it has caught up, and tells meanwhile how far it is.
func (o *options) promoteWhenReady(ctx context.Context, client quoratev1.MemberServiceClient, id string, wait time.Duration) (*quoratev1.PromoteMemberResponse, error) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for said := ""; ; {
		answer, err := client.PromoteMember(ctx, &quoratev1.PromoteMemberRequest{Id: id})
		var remote *remoteError
		// To promote twice does no harm, so a change of leader is waited out too.
		if !errors.As(err, &remote) || reasonOf(remote.err) != rpc.ReasonNotReady && judge(true, remote.err) == final {
			return answer, err
		}
		if now := status.Convert(remote.err).Message(); now != said {
			said = now
			_, _ = fmt.Fprintln(o.std.err, singleLine(now))
		}
		if !sleep(waiting, promotePause) {
			return nil, err
		}
	}
}
