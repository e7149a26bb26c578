package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// The names of levels and reasons, in the order of their numbers from 1.
var (
	trustLevels  = []string{"none", "poor", "partial", "complete"}
	trustReasons = []string{"report", "heartbeat", "unassessed", "absent", "adapter", "planned"}
)

// choice is a flag that takes one of some names, and sets its number, from 1.
type choice[E ~int32] struct {
	value *E
	names []string
}

func addChoice[E ~int32](cmd *cobra.Command, flag string, value *E, names []string, usage string) {
	cmd.Flags().Var(choice[E]{value, names}, flag, usage+": "+strings.Join(names, ", "))
	must(cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)))
}

// Set implements pflag.Value.
func (c choice[E]) Set(name string) error {
	if *c.value = E(slices.Index(c.names, strings.ToLower(name)) + 1); *c.value == 0 {
		return fmt.Errorf("must be one of %s", strings.Join(c.names, ", "))
	}
	return nil
}

// String implements pflag.Value. There is no default to show.
func (choice[E]) String() string { return "" }

// Type implements pflag.Value.
func (choice[E]) Type() string { return "NAME" }

func newDevice(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "device", Short: "Devices: whether their data can be trusted now", Args: cobra.ArbitraryArgs, RunE: noVerb}
	cmd.AddCommand(newDeviceList(o), newDeviceWatch(o))
	for _, verb := range append(newAbsences(o, "ID…", "devices", func(r *quoratev1.PlanAbsenceRequest, ids []string) { r.Ids = ids }),
		newDeviceGet(o), newDeviceRegister(o), newDeviceReport(o), newDeviceRemove(o)) {
		verb.Args, verb.ValidArgsFunction = cobra.RangeArgs(1, fsm.MaxDeviceBatch), o.completeDevices
		cmd.AddCommand(verb)
	}
	return cmd
}

func (o *options) completeDevices(cmd *cobra.Command, arguments []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return o.offer(cmd, begun, func(ctx context.Context, group *connection) (found []cobra.Completion, err error) {
		answer, err := quoratev1.NewDeviceServiceClient(group).ListDevices(ctx, &quoratev1.ListDevicesRequest{
			Read: asItIs, Contains: begun, PageSize: fsm.MaxDeviceBatch,
		})
		for _, d := range answer.GetDevices() {
			if !slices.Contains(arguments, d.GetId()) {
				found = append(found, cobra.CompletionWithDesc(d.GetId(), trustCell(d.GetLevel()).text))
			}
		}
		return found, err
	})
}

// defaultListedDevices is how many devices a list shows unless it is told: there may be a million.
const defaultListedDevices = 1000

func newDeviceList(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "Search devices, in the order of their ids", Args: cobra.NoArgs,
		Example: "  quorate device list --adapter north --level none",
	}
	request, read := &quoratev1.ListDevicesRequest{}, addReadFlags(cmd)
	o.addAdapterFlag(cmd, &request.Adapter, "only the devices of the adapter of this `NAME`")
	addChoice(cmd, "level", &request.Level, trustLevels, "only those of this effective level")
	addChoice(cmd, "reason", &request.Reason, trustReasons, "only those below COMPLETE for this reason")
	cmd.Flags().StringVar(&request.Contains, "contains", "", "only those with this `TEXT` in their id")
	cmd.Flags().StringVar(&request.PageToken, "after", "", "begin after this `ID`")
	limit := cmd.Flags().Uint32("limit", defaultListedDevices, "show at most `N`; 0 means all")
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, _ []string) (err error) {
		if request.Read, err = read.options(); err != nil {
			return err
		}
		var devices []*quoratev1.Device
		for {
			if request.PageSize = fsm.MaxDeviceBatch; *limit > 0 {
				request.PageSize = min(request.PageSize, *limit-uint32(len(devices)))
			}
			page, err := c.ListDevices(ctx, request)
			if err != nil {
				return err
			}
			devices, request.PageToken = append(devices, page.GetDevices()...), page.GetNextPageToken()
			if request.PageToken != "" && len(devices) != int(*limit) {
				continue
			}
			if request.PageToken != "" {
				o.say("there are more: go on with --after %s, or show all with --limit 0", quote(request.PageToken))
			}
			page.Devices = devices
			return o.show(page, func(p *printer) { printDevices(p, devices) })
		}
	})
	return cmd
}

func newDeviceGet(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "get ID…", Short: "Show devices"}
	read := addReadFlags(cmd)
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, ids []string) error {
		options, err := read.options()
		if err != nil {
			return err
		}
		answer, err := c.GetDevices(ctx, &quoratev1.GetDevicesRequest{Read: options, Ids: ids})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { printDevices(p, answer.GetDevices()) })
	})
	return cmd
}

// addOwnerFlag adds --adapter to a command that does what an adapter does.
func (o *options) addOwnerFlag(cmd *cobra.Command) *string {
	var name string
	o.addAdapterFlag(cmd, &name, "`NAME` of the devices' adapter")
	must(cmd.MarkFlagRequired("adapter"))
	return &name
}

func newDeviceRegister(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "register ID… --adapter NAME", Short: "Add devices, or replace their class and properties",
		Example: "  quorate device register pump-1 pump-2 --adapter north --property hall=a",
	}
	adapter, each, flags := o.addOwnerFlag(cmd), &quoratev1.DeviceRegistration{}, cmd.Flags()
	addChoice(cmd, "level", &each.Level, trustLevels, "their level; by default complete, or what it was")
	flags.StringVar(&each.Class, "class", "", "their `CLASS`, which may have a heartbeat limit of its own")
	flags.StringToStringVar(&each.Properties, "property", nil, "`KEY=VALUE` that every viewer sees; repeatable")
	flags.StringToStringVar(&each.PrivateProperties, "private-property", nil, "`KEY=VALUE` for operators and the adapter only; repeatable")
	flags.BoolVar(&each.NewBirth, "new-birth", false, "they have begun a new session: reports of older births are dropped")
	takeOver := flags.Bool("take-over", false, "take them from other adapters")
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, ids []string) error {
		request := &quoratev1.RegisterDevicesRequest{RequestId: o.newRequestID(), Adapter: *adapter, TakeOver: *takeOver}
		for _, each.Id = range ids {
			request.Devices = append(request.Devices, proto.CloneOf(each))
		}
		answer, err := c.RegisterDevices(ctx, request)
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("registered %d devices of %s", len(ids), *adapter) })
	})
	return cmd
}

// reported is the answer to either kind of report.
type reported interface {
	proto.Message
	GetResult() *quoratev1.ReportResult
}

func newDeviceReport(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "report ID… --adapter NAME (--level NAME | --lost | --restored)", Short: "Report a level, or a heartbeat as lost or restored",
		Example: "  quorate device report pump-1 --adapter north --lost --age 9m",
	}
	var level quoratev1.TrustLevel
	var age time.Duration
	adapter, flags := o.addOwnerFlag(cmd), cmd.Flags()
	addChoice(cmd, "level", &level, trustLevels, "their level from now on")
	lost, restored := flags.Bool("lost", false, "their heartbeat is lost"), flags.Bool("restored", false, "their heartbeat is back")
	flags.DurationVar(&age, "age", 0, "with --lost: for how long it has been lost")
	birth := flags.Uint64("birth", 0, "drop the report if the device has a newer `BIRTH`")
	cmd.MarkFlagsMutuallyExclusive("level", "lost", "restored")
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, ids []string) (err error) {
		levels, heartbeats := &quoratev1.ReportLevelsRequest{Adapter: *adapter}, &quoratev1.ReportHeartbeatsRequest{Adapter: *adapter}
		for _, id := range ids {
			levels.Reports = append(levels.Reports, &quoratev1.LevelReport{Id: id, Level: level, Birth: *birth})
			heartbeats.Reports = append(heartbeats.Reports, &quoratev1.HeartbeatReport{Id: id, Lost: *lost, Age: durationpb.New(age), Birth: *birth})
		}
		var answer reported
		switch {
		case age != 0 && !*lost:
			return errors.New("--age: only with --lost")
		case *lost || *restored:
			answer, err = c.ReportHeartbeats(ctx, heartbeats)
		case level != 0:
			answer, err = c.ReportLevels(ctx, levels)
		default:
			return errors.New("--level, --lost, --restored: one of them is needed")
		}
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) {
			p.line("%d of %d reports changed something", answer.GetResult().GetEdges(), len(ids))
			if dropped := answer.GetResult().GetDropped(); len(dropped) > 0 {
				p.line("dropped, as they have a newer birth: %s", idsText(dropped))
			}
		})
	})
	return cmd
}

func newDeviceRemove(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "remove ID… --adapter NAME", Short: "Deregister devices"}
	adapter := o.addOwnerFlag(cmd)
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, ids []string) error {
		answer, err := c.RemoveDevices(ctx, &quoratev1.RemoveDevicesRequest{RequestId: o.newRequestID(), Adapter: *adapter, Ids: ids})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("removed %s", idsText(ids)) })
	})
	return cmd
}
