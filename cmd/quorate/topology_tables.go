package main

import (
	"cmp"
	"fmt"
	"strings"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

func printGeneration(p *printer, generation *quoratev1.Generation) {
	if generation == nil {
		p.line("no topology has been published")
		return
	}
	p.line("generation %d, digest %s, published %s by %s", generation.GetNumber(), short(generation.GetDigest()),
		moment(generation.GetPublishedAt()), generation.GetActor().GetName())
	var rows [][]cell
	for _, set := range generation.GetTopology().GetSets() {
		for _, server := range set.GetServers() {
			rows = append(rows, text(set.GetId(), set.GetMode(), server.GetMember(), server.GetRole(), server.GetApplicationUri(), server.GetEndpointUrl()))
		}
	}
	p.table([]string{"SET", "MODE", "SERVER", "ROLE", "APPLICATION URI", "ENDPOINT"}, rows)
	printDeclared(p, generation.GetTopology())
}

func printPublished(p *printer, generation *quoratev1.Generation) {
	p.line("generation %d is current, digest %s, request id %s", generation.GetNumber(), short(generation.GetDigest()), generation.GetPublishRequestId())
}

func printHistory(p *printer, generations []*quoratev1.Generation) {
	rows := make([][]cell, 0, len(generations))
	for _, g := range generations {
		note := ""
		switch {
		case g.GetRollbackOf() != 0:
			note = fmt.Sprintf("rollback of %d", g.GetRollbackOf())
		case g.GetSwappedBy() != "":
			note = "roles swapped by " + g.GetSwappedBy()
		}
		rows = append(rows, text(g.GetNumber(), short(g.GetDigest()), moment(g.GetPublishedAt()), g.GetActor().GetName(), g.GetPublishRequestId(), note))
	}
	p.table([]string{"GENERATION", "DIGEST", "PUBLISHED", "BY", "REQUEST ID", "NOTE"}, rows)
}

func printChanges(p *printer, changes []*quoratev1.TopologyChange) {
	if len(changes) == 0 {
		p.line("no change")
		return
	}
	rows := make([][]cell, 0, len(changes))
	for _, change := range changes {
		rows = append(rows, text(change.GetPath(), cell{text: change.GetBefore(), colour: bad}, cell{text: change.GetAfter(), colour: good}))
	}
	p.table([]string{"PATH", "BEFORE", "AFTER"}, rows)
}

// printTopologyPlan shows what a publish would bring, with outages first.
func printTopologyPlan(p *printer, plan *quoratev1.PlanTopologyResponse) {
	printOutages(p, plan.GetOutages())
	p.line("would become generation %d, digest %s", plan.GetNextGeneration(), short(plan.GetDigest()))
	printChanges(p, plan.GetChanges())
	rows := make([][]cell, 0, len(plan.GetLevels()))
	for _, level := range plan.GetLevels() {
		rows = append(rows, text(level.GetSet(), level.GetServer(), level.GetRole(), level.GetLevel()))
	}
	p.table([]string{"SET", "SERVER", "ROLE", "LEVEL ONCE HEALTHY"}, rows)
	for _, rollout := range plan.GetRollouts() {
		p.line("")
		printPlannedRollout(p, rollout)
	}
}

// printPlannedRollout shows the moments of a roll-out: what each server would advertise, and on which server clients of each kind would be.
func printPlannedRollout(p *printer, rollout *quoratev1.PlannedRollout) {
	p.line("set %s: %s", rollout.GetSet(), describePolicies(rollout.GetPolicies()))
	for _, note := range rollout.GetNotes() {
		p.line("note: %s", note)
	}
	headings := []string{"STEP"}
	var rows [][]cell
	for i, step := range rollout.GetSteps() {
		row := text(step.GetAction())
		for _, level := range step.GetLevels() {
			if i == 0 {
				headings = append(headings, level.GetServer())
			}
			c := cell{text: fmt.Sprintf("%d %s", level.GetLevel(), level.GetRole())}
			if level.GetSilent() {
				c = cell{text: "no answer, " + level.GetRole(), colour: bad}
			}
			row = append(row, c)
		}
		for _, client := range step.GetClients() {
			if i == 0 {
				headings = append(headings, client.GetKind()+" client")
			}
			c := cell{text: client.GetServer()}
			if client.GetMoved() {
				c = cell{text: "moves to " + cmp.Or(client.GetServer(), "none"), colour: warn}
			}
			row = append(row, c)
		}
		rows = append(rows, row)
	}
	p.table(headings, rows)
}

// describePolicies writes all policies of a set in one line, defaults included.
func describePolicies(given *quoratev1.RedundancyPolicies) string {
	policies := fsm.PoliciesOf(&quoratev1.RedundantSet{Policies: given})
	standIn, quorumLoss, failover := "off", fsm.QuorumLossDegrade, fsm.FailoverManual
	if policies.StandIn != 0 {
		standIn = fmt.Sprint(policies.StandIn)
	}
	if policies.Hold {
		quorumLoss = fsm.QuorumLossHold
	}
	if policies.Automatic {
		failover = fmt.Sprintf("%s after %v", fsm.FailoverAutomatic, policies.FailoverAfter)
	}
	parts := []string{
		"apply " + policies.Apply, "stand-in " + standIn, "quorum loss " + quorumLoss, "failover " + failover, "evict clients " + policies.EvictClients,
	}
	if given.GetLeaseTime() != nil {
		parts = append(parts, "lease time "+policies.LeaseTime.String())
	}
	if policies.HotBackupsHealthy {
		parts = append(parts, "hot Backups Healthy")
	}
	if len(given.GetLevels()) > 0 {
		parts = append(parts, "levels of its own")
	}
	return strings.Join(parts, ", ")
}
