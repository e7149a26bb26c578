package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

const (
	// defaultAuditLimit is how many of the newest records are shown, unless flags ask for others.
	defaultAuditLimit = 50
	// auditPage is the most records that one call returns.
	auditPage = 1000
)

func newAudit(o *options) *cobra.Command {
	request := &quoratev1.ListAuditRecordsRequest{}
	var since, until string
	var limit uint
	var lines bool
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show or export the audit trail: who did or tried what, when and from where",
		Long: `Audit shows the newest records that match all filters, oldest first. It needs an administrator. It is the record for
security: every call that changes something, refusals and logins too, by method and address. For what changed, in words and with what the
servers did by themselves, everybody has "quorate events".

A collector runs it with --jsonl and --after, giving the id of the last record that it has, or 0. If the
trail has dropped later records meanwhile, it prints what is left, says so, and ends with exit code 3.`,
		Example: "  quorate audit --actor ada --since 24h\n  quorate audit --result refused\n  quorate audit --jsonl --after 1200 >> audit.jsonl",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&request.Actor, "actor", "", "only what was done under this `NAME`")
	flags.StringVar(&request.Object, "object", "", "only what was done to this `OBJECT`: a server, partition, user, NodeId …")
	flags.StringVar(&request.Method, "method", "", "only this `METHOD`, such as SetMaintenance, Write or Login")
	flags.StringVar(&request.Result, "result", "", "only this `RESULT`: accepted, refused, failed or unknown")
	flags.StringVar(&request.Member, "member", "", "only what came through this `MEMBER`")
	flags.StringVar(&request.Class, "class", "", "only this `CLASS`: changes, partitions, writes, routine, instances, refusals or strangers")
	flags.StringVar(&since, "since", "", "only from this `TIME` on: 24h for so long ago, 22:00, 2026-03-01 or 2026-03-01T06:00:00Z")
	flags.StringVar(&until, "until", "", "only before this `TIME`")
	flags.Uint64Var(&request.After, "after", 0, "the records that follow the one with this `ID`, in place of the newest")
	flags.UintVar(&limit, "limit", 0, "at most `N` records, 0 for all (default: 50, and all with --after or --jsonl)")
	flags.BoolVar(&lines, "jsonl", false, "print each record as one line of JSON")
	read := addReadFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if lines && o.output != outputTable {
			return errors.New("--jsonl: it is a format of its own, so leave out --output")
		}
		if request.Read, err = read.options(); err != nil {
			return err
		}
		if request.Since, err = parseAuditTime("--since", since, time.Now()); err != nil {
			return err
		}
		if request.Until, err = parseAuditTime("--until", until, time.Now()); err != nil {
			return err
		}
		collects := flags.Changed("after")
		if !collects && !lines && !flags.Changed("limit") {
			limit = defaultAuditLimit
		}
		request.NewestFirst = !collects && limit > 0
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		all, err := listAudit(cmd.Context(), quoratev1.NewAuditServiceClient(group), request, limit)
		if err != nil {
			return err
		}
		if err := o.showAudit(all, lines); err != nil || !collects || len(all.GetMissed()) == 0 {
			return err
		}
		return &unmetError{"records were missed: the trail no longer has all of " + strings.Join(all.GetMissed(), ", ") + "; collect more often"}
	}
	return cmd
}

// parseAuditTime reads the time of a flag, if it was given.
func parseAuditTime(flag, text string, now time.Time) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	t, err := story.ParseTime(text, now)
	if err != nil {
		return nil, fmt.Errorf("%s: %w, got %q", flag, err, input.Clip(text, input.MaxQuoted))
	}
	return timestamppb.New(t), nil
}

// listAudit reads up to limit records, or all for 0, and returns them oldest first.
func listAudit(ctx context.Context, c quoratev1.AuditServiceClient, request *quoratev1.ListAuditRecordsRequest, limit uint) (*quoratev1.ListAuditRecordsResponse, error) {
	all := &quoratev1.ListAuditRecordsResponse{More: true}
	for all.More && (limit == 0 || uint(len(all.Records)) < limit) {
		if request.PageSize = auditPage; limit > 0 {
			request.PageSize = uint32(min(auditPage, limit-uint(len(all.Records))))
		}
		page, err := c.ListAuditRecords(ctx, request)
		if err != nil {
			return nil, err
		}
		all.Header, all.More = page.GetHeader(), page.GetMore()
		all.Records, all.Missed = append(all.Records, page.GetRecords()...), append(all.Missed, page.GetMissed()...)
		for _, r := range page.GetRecords() {
			if request.NewestFirst {
				request.Before = r.GetId()
			} else {
				request.After = r.GetId()
			}
		}
	}
	if request.NewestFirst {
		slices.Reverse(all.Records)
	}
	slices.Sort(all.Missed)
	all.Missed = slices.Compact(all.Missed)
	return all, nil
}

func (o *options) showAudit(all *quoratev1.ListAuditRecordsResponse, lines bool) error {
	if lines {
		asJSON := *o
		asJSON.output = outputJSON
		for _, r := range all.GetRecords() {
			if err := asJSON.showEvent(r); err != nil {
				return err
			}
		}
		return nil
	}
	return o.show(all, func(p *printer) {
		if len(all.GetRecords()) == 0 {
			p.line("no records")
			return
		}
		var rows [][]cell
		for _, r := range all.GetRecords() {
			rows = append(rows, auditCells(r))
		}
		p.table([]string{"ID", "TIME", "WHO", "FROM", "MEMBER", "WHAT", "OBJECT", "RESULT", "DETAIL"}, rows)
		if all.GetMore() {
			p.line("more records match: --limit 0 shows all")
		}
	})
}

func auditCells(r *quoratev1.AuditRecord) []cell {
	who := r.GetActor().GetName()
	if role := r.GetActor().GetRole(); role != "" {
		who += " (" + role + ")"
	} else if who != "" {
		who += " (unproven)"
	}
	result := cell{r.GetResult(), good}
	if r.GetResult() != fsm.AuditAccepted {
		result.colour = bad
	}
	if r.GetCount() > 1 {
		result.text += fmt.Sprintf(" %d times", r.GetCount())
	}
	if r.GetReason() != "" {
		result.text += ": " + r.GetReason()
	}
	return text(r.GetId(), moment(r.GetTime()), who, r.GetActor().GetAddress(), r.GetMember(), r.GetMethod(), r.GetObject(), result, r.GetDetail())
}
