package admin

import (
	"context"
	"fmt"
	"strconv"

	quoratev1 "quorate/proto/quorate/v1"
)

// swapChange gives the Primary's role to a Backup. It is a draft first: the page shows what the group says that publishing it would bring.
var swapChange = change{
	pattern: redundancyPath + "/{set}/swap", params: []string{"set", "to"}, method: quoratev1.TopologyService_PublishTopology_FullMethodName,
	plan: planSwap, make: makeSwap,
}

// Roles, as topologies write them.
const (
	rolePrimary = "Primary"
	roleBackup  = "Backup"
)

// draftView is a draft with its plan.
type draftView struct {
	Set, From, To string
	Based, Next   uint64
	Digest        string
	// Others are the servers that the role could go to instead, To among them.
	Others  []string
	Action  string
	Changes []*quoratev1.TopologyChange
	Plans   []plannedView
	Outages outages
}

// plannedView is how a set gets there.
type plannedView struct {
	Set, Policies string
	Servers       []string
	Clients       []string
	Steps         []plannedStep
}

type plannedStep struct {
	Action  string
	Levels  []plannedLevel
	Clients []*quoratev1.PlannedClient
}

type plannedLevel struct {
	Server, Role string
	Level        level
}

func newPlannedLevel(p *quoratev1.PlannedLevel) plannedLevel {
	if p.GetSilent() {
		return plannedLevel{p.GetServer(), p.GetRole(), noAnswer}
	}
	l := newLevel(p.GetLevel(), p.GetBand(), p.GetRole())
	if l.Band == "Authoritative" {
		l.Band = "" // The table is wide, and only what is not usual needs a word.
	}
	return plannedLevel{p.GetServer(), p.GetRole(), l}
}

// clientKinds say what a client of each kind does (PlannedClient.kind).
var clientKinds = map[string]string{
	"standard":    "stays while its server is Healthy",
	"highest":     "takes the highest level",
	"healthyOnly": "uses only servers at 200 or more",
}

// newPlannedView shows what the plan says of one set.
func newPlannedView(p *quoratev1.PlannedRollout) plannedView {
	v := plannedView{Set: p.GetSet(), Policies: policiesText(p.GetPolicies())}
	for i, step := range p.GetSteps() {
		s := plannedStep{Action: step.GetAction(), Clients: step.GetClients()}
		for _, planned := range step.GetLevels() {
			s.Levels = append(s.Levels, newPlannedLevel(planned))
			if i == 0 {
				v.Servers = append(v.Servers, planned.GetServer())
			}
		}
		if i == 0 {
			for _, client := range step.GetClients() {
				v.Clients = append(v.Clients, client.GetKind())
			}
		}
		v.Steps = append(v.Steps, s)
	}
	return v
}

// findSet returns the set of that id, nil if there is none.
func findSet(t *quoratev1.Topology, id string) *quoratev1.RedundantSet {
	for _, set := range t.GetSets() {
		if set.GetId() == id {
			return set
		}
	}
	return nil
}

func swapRequest(r *reader) *quoratev1.PlanChangeRequest {
	return &quoratev1.PlanChangeRequest{Change: &quoratev1.PlanChangeRequest_Swap_{Swap: &quoratev1.PlanChangeRequest_Swap{Set: r.arguments["set"], To: r.arguments["to"]}}}
}

func planSwap(ctx context.Context, r *reader) (plan, error) {
	planned, err := r.planChange(ctx, swapRequest(r))
	if err != nil {
		return plan{}, err
	}
	id, from, to := r.arguments["set"], planned.GetFrom(), planned.GetTo()
	r.arguments["to"] = to // It goes with the form.
	view := newDraftView(planned.GetPlan())
	view.Set, view.From, view.To, view.Others, view.Action = id, from, to, planned.GetBackups(), setPath(id)+"/swap"
	former := ""
	if from != "" {
		former = ", and " + from + " a Backup"
	}
	return plan{
		Title: "Draft: make " + to + " the Primary of " + id, Outages: view.Outages, Template: "redundancy.draft", Data: view, Wide: true,
		Button: fmt.Sprintf("Publish generation %d", view.Next), Back: setPath(id), Based: view.Based,
		Ask:     fmt.Sprintf("%s becomes the Primary of %s%s. Clients that follow the standard move to %s.", to, id, former, to),
		Command: commandLine("topology", "swap", id, "--to", to, "--expect", strconv.FormatUint(view.Based, 10)),
	}, nil
}

// planDraft asks the group what publishing a draft would bring.
func planDraft(ctx context.Context, r *reader, draft *quoratev1.Topology, based uint64) (draftView, error) {
	planned, err := quoratev1.NewTopologyServiceClient(r.conn).PlanTopology(ctx, &quoratev1.PlanTopologyRequest{Topology: draft, ExpectedGeneration: &based})
	return newDraftView(planned), err
}

// newDraftView shows what the group says that publishing a draft would bring.
func newDraftView(planned *quoratev1.PlanTopologyResponse) draftView {
	view := draftView{
		Based: max(planned.GetNextGeneration(), 1) - 1, Next: planned.GetNextGeneration(), Digest: planned.GetDigest(), Changes: planned.GetChanges(),
		Outages: planned.GetOutages(),
	}
	for _, rollout := range planned.GetRollouts() {
		if rollout.GetConcerned() {
			view.Plans = append(view.Plans, newPlannedView(rollout))
		}
	}
	return view
}

// makeSwap publishes the draft, which the group makes again: the form carries what the draft was, not the document.
func makeSwap(ctx context.Context, r *reader, o order) (done, error) {
	id := r.arguments["set"]
	client := quoratev1.NewTopologyServiceClient(r.conn)
	switch {
	case o.based == 0:
		return done{}, invalid(basedField, "is missing: a draft is based on a generation")
	case r.arguments["to"] == "":
		return done{}, invalid("to", "is missing")
	}
	request := swapRequest(r)
	request.ExpectedGeneration = &o.based
	planned, err := r.replan(ctx, o, request)
	if overtaken(err) {
		// It may be by this very form, posted twice.
		next, _ := client.GetTopology(ctx, &quoratev1.GetTopologyRequest{Generation: o.based + 1})
		if next.GetGeneration().GetPublishRequestId() == o.id {
			return published(next.GetGeneration(), next.GetHeader(), id), nil
		}
	}
	if err != nil {
		return done{}, err
	}
	answer, err := client.PublishTopology(ctx, &quoratev1.PublishTopologyRequest{RequestId: o.id, ExpectedGeneration: &o.based, Topology: planned.GetDraft()})
	if err != nil {
		return done{}, err
	}
	return published(answer.GetGeneration(), answer.GetHeader(), id), nil
}

// published is what a new generation of a set did.
func published(g *quoratev1.Generation, header *quoratev1.ResponseHeader, set string) done {
	return done{
		text:     fmt.Sprintf("Generation %d is published. Its servers apply it one after the other.", g.GetNumber()),
		revision: header.GetRevision(), back: setPath(set),
	}
}
