package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

// planSources has the sources read that a plan changes, and adds what was found to the notes of
// its sets. The plan stands whether or not that works.
func (o *options) planSources(ctx context.Context, draft *quoratev1.Topology, plan *quoratev1.PlanTopologyResponse) {
	gateway := slices.ContainsFunc(draft.GetSets(), func(set *quoratev1.RedundantSet) bool { return len(set.GetSources()) > 0 })
	if !slices.ContainsFunc(plan.GetChanges(), func(c *quoratev1.TopologyChange) bool {
		return strings.Contains(c.GetPath(), "].sources[") || gateway && strings.HasSuffix(c.GetPath(), "].role") && c.GetBefore() == ""
	}) {
		return
	}
	var answer *quoratev1.PlanSourcesResponse
	group, err := o.connect()
	if err == nil {
		defer group.Close()
		answer, err = quoratev1.NewSourceServiceClient(group).PlanSources(ctx, &quoratev1.PlanSourcesRequest{Topology: draft})
	}
	if status.Code(err) == codes.PermissionDenied {
		o.say("the sources were not read: only an administrator may have servers connect to them")
	} else if err != nil {
		o.say("the sources were not read: %v", err)
	}
	for _, rollout := range plan.GetRollouts() {
		notes := remarks{by: map[remark][]string{}}
		for _, planned := range answer.GetSources() {
			if planned.GetSet() == rollout.GetSet() {
				for _, note := range plannedSourceNotes(planned) {
					notes.add(planned.GetMember(), planned.GetSource(), note)
				}
			}
		}
		for _, note := range notes.order {
			rollout.Notes = append(rollout.Notes, singleLine(fmt.Sprintf("source %s at %s: %s", note.subject, strings.Join(notes.by[note], ", "), note.text)))
		}
	}
}

func plannedSourceNotes(p *quoratev1.PlannedSource) (notes []string) {
	if p.GetError() != "" {
		return []string{"can't be read: " + strings.TrimPrefix(p.GetError(), p.GetMember()+": ")}
	}
	for _, shown := range p.GetNotFound() {
		notes = append(notes, fmt.Sprintf("it has no %q, which show names", shown))
	}
	for _, d := range p.GetDifferences() {
		switch {
		case d.GetA() == "":
			notes = append(notes, fmt.Sprintf("clients would gain the %s %s%s", d.GetKind(), d.GetPath(), nodeDetail(d, d.GetB())))
		case d.GetB() == "":
			notes = append(notes, fmt.Sprintf("clients would lose the %s %s%s", d.GetKind(), d.GetPath(), nodeDetail(d, d.GetA())))
		default:
			notes = append(notes, fmt.Sprintf("the %s of %s would be %s, not %s", d.GetKind(), d.GetPath(), d.GetB(), d.GetA()))
		}
	}
	switch more := int(p.GetTotal()) - len(p.GetDifferences()); {
	case more > 0:
		notes = append(notes, "and "+counted(more, "more difference"))
	case p.GetTotal() == 0 && p.GetDrafted() != nil:
		notes = append(notes, "clients would see the same "+counted(int(p.GetDrafted().GetNodes()), "node"))
	}
	if p.GetNow().GetPartial() || p.GetDrafted().GetPartial() {
		notes = append(notes, "only a part of its nodes was compared")
	}
	return notes
}

func nodeDetail(d *quoratev1.SourceDifference, detail string) string {
	if d.GetKind() != "node" {
		return ""
	}
	return " (" + detail + ")"
}
