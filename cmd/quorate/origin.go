package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	quoratev1 "quorate/proto/quorate/v1"
)

func newOrigin(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "origin", Short: "Origins: storages that are read as one tree of files, whichever of them is down",
		Long: `An origin is a directory, a share, a bucket or an SFTP server. All origins together are one tree of files, and a file that several
of them hold is read from the best that answers. Commands that take an ID are about an origin; those that take a PATH, such as
/recipes/today.xml, are about the tree.`,
		Example: `  quorate origin register plant --type local --path /srv/plant --members m1
  quorate origin ls -l /recipes
  quorate origin get /firmware/plc-2.4.1.bin
  quorate origin health`,
		Args: cobra.ArbitraryArgs, RunE: noVerb,
	}
	cmd.AddCommand(newOriginRegister(o), newOriginUpdate(o), newOriginList(o), newOriginShow(o))
	cmd.AddCommand(newOriginLs(o), newOriginStat(o), newOriginCat(o), newOriginGet(o), newOriginRoute(o), newOriginWatch(o))
	cmd.AddCommand(newOriginHealth(o), newOriginCheck(o), newOriginVerify(o), newOriginPin(o), newOriginUnpin(o), newOriginPins(o))
	cmd.AddCommand(newOriginSwitch(o, true), newOriginSwitch(o, false), newOriginUnregister(o))
	cmd.AddCommand(newOriginMount(o))
	return cmd
}

// originClients are the two services that concern origins.
type originClients struct {
	quoratev1.OriginServiceClient
	quoratev1.FileServiceClient
	group *connection
}

// originCall is the body of a command that calls those services.
type originCall func(ctx context.Context, c originClients, arguments []string) error

// withOrigins makes the RunE of such a command.
func (o *options) withOrigins(do originCall) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, arguments []string) error {
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		return do(cmd.Context(), originClients{quoratev1.NewOriginServiceClient(group), quoratev1.NewFileServiceClient(group), group}, arguments)
	}
}

// originVerb begins a command whose argument is an origin.
func (o *options) originVerb(verb, short string) *cobra.Command {
	return &cobra.Command{Use: verb + " ID", Short: short, Args: cobra.ExactArgs(1), ValidArgsFunction: o.completeOrigin}
}

func (o *options) completeOrigin(cmd *cobra.Command, arguments []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(arguments) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return o.offer(cmd, begun, func(ctx context.Context, group *connection) (found []cobra.Completion, err error) {
		answer, err := quoratev1.NewOriginServiceClient(group).ListOrigins(ctx, &quoratev1.ListOriginsRequest{Read: asItIs})
		for _, r := range answer.GetOrigins() {
			found = append(found, cobra.CompletionWithDesc(r.GetOrigin().GetId(), singleLine(r.GetOrigin().GetType()+" at "+r.GetOrigin().GetPlace())))
		}
		return found, err
	})
}

func newOriginSwitch(o *options, enabled bool) *cobra.Command {
	cmd := o.originVerb("disable", "Take an origin out of the tree, and keep its settings")
	if enabled {
		cmd = o.originVerb("enable", "Put a disabled origin back into the tree")
	}
	cmd.RunE = o.withOrigins(func(ctx context.Context, c originClients, ids []string) error {
		answer, err := c.SetOriginEnabled(ctx, &quoratev1.SetOriginEnabledRequest{RequestId: o.newRequestID(), Id: ids[0], Enabled: enabled})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("origin %s is %sd", ids[0], cmd.Name()) })
	})
	return cmd
}

func newOriginUnregister(o *options) *cobra.Command {
	cmd := o.originVerb("unregister", "Remove an origin, end its watches, and drop its files from all caches")
	cmd.Long = "Unregister removes an origin from the tree and its files from every member's cache. The storage itself is not touched."
	confirm := &confirmation{}
	confirm.add(cmd)
	cmd.RunE = o.withOrigins(func(ctx context.Context, c originClients, ids []string) error {
		if err := confirm.ask(o, fmt.Sprintf("unregister origin %s and drop its cached files", shownName(ids[0]))); err != nil {
			return err
		}
		answer, err := c.UnregisterOrigin(ctx, &quoratev1.UnregisterOriginRequest{RequestId: o.newRequestID(), Id: ids[0]})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("unregistered origin %s", ids[0]) })
	})
	return cmd
}

func newOriginList(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the origins, and the subtrees that have settings", Args: cobra.NoArgs}
	read := addReadFlags(cmd)
	cmd.RunE = o.withOrigins(func(ctx context.Context, c originClients, _ []string) error {
		options, err := read.options()
		if err != nil {
			return err
		}
		answer, err := c.ListOrigins(ctx, &quoratev1.ListOriginsRequest{Read: options})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) {
			printOrigins(p, answer.GetOrigins()...)
			printSubtrees(p, answer.GetSubtrees())
		})
	})
	return cmd
}

func newOriginShow(o *options) *cobra.Command {
	cmd := o.originVerb("show", "Show all settings of an origin")
	cmd.Example = `  quorate origin show plant
  quorate origin show plant --document > plant.yaml   # to edit, for update -f or register -f`
	read := addReadFlags(cmd)
	document := cmd.Flags().Bool("document", false, "print only the settings, in the form that -f reads")
	cmd.RunE = o.withOrigins(func(ctx context.Context, c originClients, ids []string) error {
		options, err := read.options()
		if err != nil {
			return err
		}
		answer, err := c.GetOrigin(ctx, &quoratev1.GetOriginRequest{Read: options, Id: ids[0]})
		if err != nil {
			return err
		}
		if !*document {
			return o.show(answer, func(p *printer) { printOrigin(p, answer.GetOrigin()) })
		}
		settings, err := formatDocument(answer.GetOrigin().GetOrigin(), o.output)
		if err == nil {
			_, err = o.std.out.Write(settings)
		}
		return err
	})
	return cmd
}
