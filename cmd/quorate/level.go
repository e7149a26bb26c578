package main

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

func newLevel(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "level",
		Short: "ServiceLevels: what each server advertised, since when, and why",
		Args:  cobra.ArbitraryArgs,
		RunE:  noVerb,
	}
	cmd.AddCommand(newLevelHistory(o))
	return cmd
}

func newLevelHistory(o *options) *cobra.Command {
	request := &quoratev1.ListLevelChangesRequest{}
	cmd := &cobra.Command{
		Use:   "history [SERVER]",
		Short: "List the changes of level with their reasons, and who stopped answering, newest first",
		Long: `History lists the changes that servers recorded. A server that the group could not reach records its changes when it can; a gap in its
numbers is changes that were too many to keep until then.

Between them stand the silences that the leader recorded: a member "stopped answering" or is "back", and the group had "no quorum". They
are no levels, and -o json has them apart. Of each server the last 256 changes are kept; history says so where you ask for more.`,
		Example:           "  quorate level history m1\n  quorate level history --since 24h",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: o.completeMembers,
	}
	read := addReadFlags(cmd)
	var since string
	cmd.Flags().Uint32Var(&request.Limit, "limit", 64, "show at most `N` changes, and as many silences; with --since the default is 1000")
	cmd.Flags().StringVar(&since, "since", "", "only from this `TIME` on: 24h for so long ago, 2026-03-01 or 2026-03-01T06:00:00Z")
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		var err error
		if request.Read, err = read.options(); err != nil {
			return err
		}
		if request.Since, err = parseAuditTime("--since", since, time.Now()); err != nil {
			return err
		}
		if since != "" && !cmd.Flags().Changed("limit") {
			request.Limit = mostLevelChanges
		}
		if len(arguments) > 0 {
			request.Server = arguments[0]
		}
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		answer, err := quoratev1.NewServingServiceClient(group).ListLevelChanges(cmd.Context(), request)
		if err != nil {
			return err
		}
		if err := o.show(answer, func(p *printer) { printLevelHistory(p, answer) }); err != nil {
			return err
		}
		if since != "" {
			o.sayWhatIsMissing(request, answer)
		}
		return nil
	}
	return cmd
}

// mostLevelChanges is the highest limit of ListLevelChanges.
const mostLevelChanges = 1000

// sayWhatIsMissing tells who asked for a time that the list does not cover all of it.
func (o *options) sayWhatIsMissing(request *quoratev1.ListLevelChangesRequest, answer *quoratev1.ListLevelChangesResponse) {
	if kept := answer.GetKeptSince(); kept != nil && kept.AsTime().After(request.GetSince().AsTime()) {
		o.say("the history is whole only since %s: of each server the last %d changes are kept", moment(kept), fsm.MaxLevelChanges)
	}
	if answer.GetMore() {
		o.say("there is more in that time: name a server, or give a --limit of up to %d", mostLevelChanges)
	}
}

func printLevelHistory(p *printer, answer *quoratev1.ListLevelChangesResponse) {
	var rows [][]cell
	for _, e := range story.History(answer.GetChanges(), answer.GetSilences()) {
		if c := e.Change; c != nil {
			rows = append(rows, text(moment(c.GetAt()), c.GetServer(), c.GetNumber(), c.GetBefore(), c.GetAfter(), c.GetBand(), c.GetRole(),
				c.GetGeneration(), strings.Join(c.GetReasons(), "; ")))
			continue
		}
		// Where the limit cut the changes off, an older silence would look as if nothing had happened since.
		if n := len(answer.GetChanges()); answer.GetMore() && n > 0 && !e.Lasts && e.At.AsTime().Before(answer.GetChanges()[n-1].GetAt().AsTime()) {
			continue
		}
		words := cell{text: strings.Join(append([]string{e.Text}, e.Notes...), ": "), colour: bad}
		if e.Tone == story.Good {
			words.colour = good
		}
		rows = append(rows, text(moment(e.At), e.Server, "", "", "", "", "", "", words))
	}
	p.table([]string{"AT", "SERVER", "NUMBER", "FROM", "TO", "BAND", "ROLE", "GENERATION", "REASONS"}, rows)
}
