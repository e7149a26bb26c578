package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

func newTopologyAddServer(o *options) *cobra.Command {
	draft := &draftFlags{}
	server := &quoratev1.RedundantServer{Role: fsm.RoleBackup}
	cmd := &cobra.Command{
		Use:   "add-server SET MEMBER",
		Short: "Publish the topology with a member as one more Backup of a set",
		Long: `Publish the topology with a member as one more Backup of a set. Its ApplicationUri and URLs are those that it
names itself; of a member that does not answer, give them by flags. If the set is full, its policy max_servers is raised.`,
		Example: "  quorate topology add-server line-a m3",
		Args:    cobra.ExactArgs(2),

		ValidArgsFunction: func(cmd *cobra.Command, arguments []string, begun string) ([]string, cobra.ShellCompDirective) {
			if len(arguments) != 1 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return o.completeMembers(cmd, nil, begun)
		},
	}
	draft.addExpect(cmd)
	outage := addOutageFlags(cmd, o)
	outage.strict = true
	cmd.Flags().StringVar(&server.ApplicationUri, "application-uri", "", "the server's `URI` (default: what the member says)")
	cmd.Flags().StringVar(&server.EndpointUrl, "endpoint-url", "", "the `URL` at which clients reach it (default: what the member says)")
	cmd.Flags().StringVar(&server.HealthUrl, "health-url", "", "the `URL` at which its peers probe it (default: what the member says)")
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		server.Member = arguments[1]
		if err := o.describeServer(cmd.Context(), server); err != nil {
			return err
		}
		return draft.publish(cmd, o, func(client quoratev1.TopologyServiceClient, id string, expect uint64) (published, error) {
			based, err := client.GetTopology(cmd.Context(), &quoratev1.GetTopologyRequest{Generation: expect})
			if err != nil {
				return nil, err
			}
			topology := based.GetGeneration().GetTopology()
			raised, err := addServer(topology, arguments[0], server)
			if err != nil {
				return nil, err
			}
			answer, err := outage.publish(cmd.Context(), client, &quoratev1.PublishTopologyRequest{RequestId: id, ExpectedGeneration: &expect, Topology: topology})
			if err == nil && raised != 0 {
				o.say("set %s was full: its policy max_servers is %d now", arguments[0], raised)
			}
			return answer, err
		})
	}
	return cmd
}

// describeServer fills in what was not given of a server with what its member says of itself.
func (o *options) describeServer(ctx context.Context, server *quoratev1.RedundantServer) error {
	group, err := o.connect()
	if err != nil {
		return err
	}
	defer group.Close()
	answer, err := quoratev1.NewMemberServiceClient(group).ListMembers(ctx, &quoratev1.ListMembersRequest{})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(answer.GetMembers(), func(m *quoratev1.Member) bool { return m.GetId() == server.GetMember() })
	if i < 0 {
		return fmt.Errorf("MEMBER: the group has no member %q; quorate member list shows them, and quorate member add brings a new one", server.GetMember())
	}
	m := answer.GetMembers()[i]
	server.ApplicationUri = cmp.Or(server.GetApplicationUri(), m.GetApplicationUri())
	server.EndpointUrl = cmp.Or(server.GetEndpointUrl(), m.GetOpcuaUrl())
	server.HealthUrl = cmp.Or(server.GetHealthUrl(), m.GetHealthUrl())
	if server.GetApplicationUri() == "" || server.GetEndpointUrl() == "" || server.GetHealthUrl() == "" {
		return fmt.Errorf("MEMBER: %s does not answer, or is of an older version: start or upgrade it, or give --application-uri, --endpoint-url and --health-url", m.GetId())
	}
	return nil
}

// addServer adds a server to a set, and returns to what max_servers had to be raised for it; 0 if there was room.
func addServer(topology *quoratev1.Topology, id string, server *quoratev1.RedundantServer) (raised uint32, err error) {
	i := slices.IndexFunc(topology.GetSets(), func(set *quoratev1.RedundantSet) bool { return set.GetId() == id })
	if i < 0 {
		return 0, fmt.Errorf("SET: the topology has no set %q; quorate topology get shows them", id)
	}
	set := topology.GetSets()[i]
	set.Servers = append(set.Servers, server)
	switch n := uint32(len(set.GetServers())); {
	case n > fsm.MaxServers:
		return 0, fmt.Errorf("SET: %s has %d servers, and no set may have more", id, fsm.MaxServers)
	case n > set.GetPolicies().GetMaxServers():
		// Every published set has policies, with max_servers written out.
		set.Policies.MaxServers, raised = n, n
	}
	return raised, nil
}
