package main

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

func newAdapter(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "adapter", Short: "Adapters: the programs that manage devices and report on them", Args: cobra.ArbitraryArgs, RunE: noVerb}
	cmd.AddCommand(newAdapterAdd(o), newAdapterSet(o), newAdapterList(o), newAdapterGet(o), newAdapterRemove(o), newAdapterAudit(o),
		newAdapterSimulate(o))
	for _, absence := range newAbsences(o, "NAME", "an adapter", func(r *quoratev1.PlanAbsenceRequest, names []string) { r.Adapter = names[0] }) {
		absence.Args, absence.ValidArgsFunction = cobra.ExactArgs(1), o.completeAdapter
		cmd.AddCommand(absence)
	}
	return cmd
}

// deviceClients are the two services that concern devices.
type deviceClients struct {
	quoratev1.AdapterServiceClient
	quoratev1.DeviceServiceClient
}

// withDevices makes the RunE of a command that calls those services.
func (o *options) withDevices(do func(ctx context.Context, c deviceClients, arguments []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, arguments []string) error {
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		return do(cmd.Context(), deviceClients{quoratev1.NewAdapterServiceClient(group), quoratev1.NewDeviceServiceClient(group)}, arguments)
	}
}

// adapterVerb begins a command whose argument is an adapter.
func (o *options) adapterVerb(verb, short string) *cobra.Command {
	return &cobra.Command{Use: verb + " NAME", Short: short, Args: cobra.ExactArgs(1), ValidArgsFunction: o.completeAdapter}
}

func newAdapterList(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the adapters, with their devices counted by level", Args: cobra.NoArgs}
	read := addReadFlags(cmd)
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, _ []string) error {
		options, err := read.options()
		if err != nil {
			return err
		}
		answer, err := c.ListAdapters(ctx, &quoratev1.ListAdaptersRequest{Read: options})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { printAdapters(p, answer.GetAdapters()...) })
	})
	return cmd
}

func newAdapterGet(o *options) *cobra.Command {
	cmd := o.adapterVerb("get", "Show one adapter with its settings")
	read := addReadFlags(cmd)
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, arguments []string) error {
		options, err := read.options()
		if err != nil {
			return err
		}
		answer, err := c.GetAdapter(ctx, &quoratev1.GetAdapterRequest{Read: options, Adapter: arguments[0]})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { printAdapter(p, answer.GetAdapter()) })
	})
	return cmd
}

func newAdapterRemove(o *options) *cobra.Command {
	cmd := o.adapterVerb("remove", "Remove an adapter with all its devices")
	var confirm confirmation
	confirm.add(cmd)
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, arguments []string) error {
		if err := confirm.ask(o, "remove adapter "+arguments[0]+" with all its devices"); err != nil {
			return err
		}
		answer, err := c.RemoveAdapter(ctx, &quoratev1.RemoveAdapterRequest{RequestId: o.newRequestID(), Adapter: arguments[0]})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) {
			p.line("removed adapter %s and %d devices", arguments[0], allLevels(answer.GetAdapter().GetDevices()))
		})
	})
	return cmd
}

func newAdapterAudit(o *options) *cobra.Command {
	cmd := o.adapterVerb("audit", "Ask an adapter to assess all its devices")
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, arguments []string) error {
		answer, err := c.RequestAudit(ctx, &quoratev1.RequestAuditRequest{RequestId: o.newRequestID(), Adapter: arguments[0]})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { printAdapters(p, answer.GetAdapter()) })
	})
	return cmd
}

// newAbsences returns the verbs away and back. Name puts their arguments into the request.
func newAbsences(o *options, use, whom string, name func(*quoratev1.PlanAbsenceRequest, []string)) []*cobra.Command {
	request := &quoratev1.PlanAbsenceRequest{}
	plan := func(ctx context.Context, c deviceClients, arguments []string, done string) error {
		request.RequestId = o.newRequestID()
		name(request, arguments)
		answer, err := c.PlanAbsence(ctx, request)
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("%s: %s", idsText(arguments), done) })
	}
	var lasts time.Duration
	away := &cobra.Command{Use: "away " + use + " --for DURATION", Short: "Expect " + whom + " to be away: NONE, with no alarm"}
	away.Flags().DurationVar(&lasts, "for", 0, "how long from now on, such as 2h")
	away.Flags().StringVar(&request.Reason, "reason", "", "why, for people; up to 256 bytes")
	away.RunE = o.withDevices(func(ctx context.Context, c deviceClients, arguments []string) error {
		if lasts <= 0 {
			return errors.New("--for: say how long the absence lasts, such as 2h")
		}
		request.Duration = durationpb.New(lasts)
		return plan(ctx, c, arguments, "expected to be away for "+lasts.String())
	})
	back := &cobra.Command{Use: "back " + use, Short: "End the planned absence of " + whom}
	back.RunE = o.withDevices(func(ctx context.Context, c deviceClients, arguments []string) error {
		return plan(ctx, c, arguments, "no absence is planned")
	})
	return []*cobra.Command{away, back}
}

// completeAdapter offers adapters for the first argument.
func (o *options) completeAdapter(cmd *cobra.Command, arguments []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(arguments) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return o.offer(cmd, begun, func(ctx context.Context, group *connection) (found []cobra.Completion, err error) {
		answer, err := quoratev1.NewAdapterServiceClient(group).ListAdapters(ctx, &quoratev1.ListAdaptersRequest{Read: asItIs})
		for _, a := range answer.GetAdapters() {
			found = append(found, cobra.CompletionWithDesc(a.GetName(), adapterState(a).text))
		}
		return found, err
	})
}

// addAdapterFlag adds --adapter.
func (o *options) addAdapterFlag(cmd *cobra.Command, name *string, usage string) {
	cmd.Flags().StringVar(name, "adapter", "", usage)
	must(cmd.RegisterFlagCompletionFunc("adapter", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return o.completeAdapter(cmd, nil, begun)
	}))
}
