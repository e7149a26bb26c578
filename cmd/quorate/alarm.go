package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

func newAlarm(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "alarm",
		Short: "Alarms: what people were told by webhook and mail",
		Long: `A trouble that lasts becomes an alarm, which goes to the receivers in the members' configuration (alarms.receivers), and so does its
all-clear. Without receivers nothing is sent.`,
		Args: cobra.ArbitraryArgs,
		RunE: noVerb,
	}
	cmd.AddCommand(newAlarmList(o), newAlarmTest(o))
	return cmd
}

func (o *options) alarms(do func(quoratev1.AlarmServiceClient) error) error {
	group, err := o.connect()
	if err != nil {
		return err
	}
	defer group.Close()
	return do(quoratev1.NewAlarmServiceClient(group))
}

func newAlarmList(o *options) *cobra.Command {
	var watch bool
	var limit uint32
	cmd := &cobra.Command{
		Use: "list", Short: "List alarms, the open ones first, and who was told", Args: cobra.NoArgs,
		Long: `List shows the alarms as the asked member knows them, so that it answers without a leader too, and that member's receivers.`,
	}
	cmd.Flags().Uint32Var(&limit, "limit", 20, "show at most `N` alarms, up to 1024")
	addWatchFlag(cmd, &watch)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if limit < 1 || limit > fsm.MaxAlarms {
			return fmt.Errorf("--limit: must be from 1 to %d, got %d", fsm.MaxAlarms, limit)
		}
		return o.alarms(func(client quoratev1.AlarmServiceClient) error {
			return showChanges(cmd.Context(), o, watch, func(ctx context.Context) (*quoratev1.ListAlarmsResponse, error) {
				return client.ListAlarms(ctx, &quoratev1.ListAlarmsRequest{
					Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL}, Limit: limit,
				})
			}, printAlarms)
		})
	}
	return cmd
}

func printAlarms(p *printer, answer *quoratev1.ListAlarmsResponse) {
	coloured := func(text string, tone story.Tone) cell {
		return cell{text, map[story.Tone]string{story.Good: good, story.Warn: warn, story.Bad: bad}[tone]}
	}
	var rows [][]cell
	for _, a := range answer.GetAlarms() {
		row := text(coloured(story.AlarmState(a)), a.GetCause().GetTitle(), moment(a.GetCause().GetSince()), moment(a.GetClearedAt()))
		for _, d := range a.GetDeliveries() {
			rows = append(rows, append(row, text(d.GetReceiver(), coloured(story.Delivery(d)))...))
			row = text(" ", " ", " ", " ")
		}
	}
	if len(rows) == 0 {
		p.line("no alarms")
	} else {
		p.table([]string{"STATE", "ALARM", "SINCE", "CLEARED", "RECEIVER", "DELIVERY"}, rows)
	}
	if n := answer.GetOmitted(); n > 0 {
		p.line("and %d more: raise --limit", n)
	}
	if rows = nil; len(answer.GetReceivers()) == 0 {
		p.line("%s has nobody to send alarms to: add alarms.receivers to the configuration of every member", answer.GetHeader().GetMember())
		return
	}
	for _, r := range answer.GetReceivers() {
		rows = append(rows, text(r.GetName(), r.GetType(), r.GetQuietHours(), strings.Join(r.GetRules(), "; ")))
	}
	p.line("")
	p.table([]string{"RECEIVER", "TYPE", "QUIET HOURS", "IS TOLD OF"}, rows)
}

func newAlarmTest(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "test [RECEIVER]",
		Short: "Send a test to a receiver, or to all",
		Long: `Test has the asked member send a test now, whatever the rules and quiet hours say, and shows what each receiver answered. It ends
with 3 if one did not take it. Any member may have to send an alarm, so test each, by --addr.`,
		Args: cobra.MaximumNArgs(1),
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, begun string) ([]string, cobra.ShellCompDirective) {
			return o.offer(cmd, begun, func(ctx context.Context, group *connection) (names []cobra.Completion, _ error) {
				answer, err := quoratev1.NewAlarmServiceClient(group).ListAlarms(ctx, &quoratev1.ListAlarmsRequest{Limit: 1})
				for _, r := range answer.GetReceivers() {
					names = append(names, cobra.CompletionWithDesc(r.GetName(), r.GetType()))
				}
				return names, err
			})
		},
	}
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		return o.alarms(func(client quoratev1.AlarmServiceClient) error {
			answer, err := client.TestAlarm(cmd.Context(), &quoratev1.TestAlarmRequest{Receiver: strings.Join(arguments, "")})
			if err != nil {
				return err
			}
			var failed []string
			var rows [][]cell
			for _, r := range answer.GetResults() {
				result := cell{"sent", good}
				if r.GetError() != "" {
					result, failed = cell{r.GetError(), bad}, append(failed, r.GetReceiver())
				}
				rows = append(rows, text(r.GetReceiver(), answer.GetHeader().GetMember(), result))
			}
			if err := o.show(answer, func(p *printer) { p.table([]string{"RECEIVER", "FROM", "TEST"}, rows) }); err != nil || len(failed) == 0 {
				return err
			}
			return &unmetError{"the test failed for " + strings.Join(failed, ", ")}
		})
	}
	return cmd
}
