package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"quorate/member"
	quoratev1 "quorate/proto/quorate/v1"
)

func newGroup(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "group", Short: "The group as a whole", Args: cobra.ArbitraryArgs, RunE: noVerb}
	cmd.AddCommand(newGroupInit(o))
	return cmd
}

func newGroupInit(o *options) *cobra.Command {
	return &cobra.Command{
		Use:   "init ID=RAFT_ADDRESS...",
		Short: "Found a group of members that run with empty data directories",
		Long: `Init founds a group of the members that are named, all of them voters. Each must run, with an empty data directory, and --addr
must name one of them. Where one has a group already, or doesn't answer, nothing is founded. Repeating it changes nothing.`,
		Example: "  quorate group init m1=127.0.0.1:7301 m2=127.0.0.1:7302 m3=127.0.0.1:7303",
		Args:    cobra.RangeArgs(1, member.MaxBootstrapMembers),
		RunE: func(cmd *cobra.Command, arguments []string) error {
			request := &quoratev1.InitGroupRequest{}
			for _, argument := range arguments {
				id, address, _ := strings.Cut(argument, "=")
				if !member.IDForm.MatchString(id) || member.CheckHostPort(address) != nil {
					return fmt.Errorf("%q must be ID=HOST:PORT, with an id that matches %s", argument, member.IDForm)
				}
				request.Voters = append(request.Voters, &quoratev1.InitGroupRequest_Voter{Id: id, RaftAddress: address})
			}
			return o.member(func(client quoratev1.MemberServiceClient) error {
				answer, err := client.InitGroup(cmd.Context(), request)
				if err != nil {
					return err
				}
				return o.show(answer, func(p *printer) { p.line("group %s is founded", cmp.Or(answer.GetGroupId(), "without id")) })
			})
		},
	}
}
