package admin

import (
	"context"
	"net/url"

	quoratev1 "quorate/proto/quorate/v1"
)

// redundancyPath is where the sets are, below root.
const redundancyPath = "redundancy"

// redundancySection is the redundant sets: each one's servers, the history of their levels, its
// roll-out, and what can be done with them.
var redundancySection = section{
	title: "Redundancy", path: redundancyPath,
	screens: []screen{
		{pattern: redundancyPath, params: []string{findParam, skipParam}, title: func(arguments) string { return "Redundancy" }, read: readSets},
		{pattern: redundancyPath + "/{set}", params: []string{"set", rangeParam}, title: func(a arguments) string { return "Set " + a["set"] }, read: readSet},
	},
	changes: []change{swapChange, resumeChange, rollbackChange, maintenanceChange},
}

// setPath is where a set is.
func setPath(set string) string { return root + redundancyPath + "/" + url.PathEscape(set) }

func readSets(ctx context.Context, r *reader) ([]part, error) {
	o, err := r.overview(ctx, "", 1)
	if err != nil {
		return nil, err
	}
	sets, err := setParts(o, r, listedSets)
	return append([]part{{template: "redundancy.sets", data: len(sets) > 0}}, sets...), err
}

// setScreen is a set as its own page shows it.
type setScreen struct {
	setView
	Generation *quoratev1.Generation
	// Waits is what its roll-out waits for, nil if for nothing.
	Waits *troubleView
	// What may be offered.
	Swap, Resume, Rollback, Edit bool
}

func readSet(ctx context.Context, r *reader) ([]part, error) {
	id := r.arguments["set"]
	o, err := r.overview(ctx, id, chartChanges)
	if err != nil {
		return nil, err
	}
	for _, set := range o.GetGeneration().GetTopology().GetSets() {
		if set.GetId() != id {
			continue
		}
		v := setScreen{
			setView: newSetView(o, set, r), Generation: o.GetGeneration(), Waits: newWaitsView(o, id, r),
			Swap:     r.may(quoratev1.TopologyService_PublishTopology_FullMethodName) && len(set.GetServers()) > 1,
			Edit:     r.may(publishMethod),
			Resume:   r.may(quoratev1.ApplyService_ResumeApply_FullMethodName),
			Rollback: r.may(quoratev1.ApplyService_RollbackApply_FullMethodName),
		}
		if r.may(quoratev1.MaintenanceService_SetMaintenance_FullMethodName) {
			for i := range v.Servers {
				v.Servers[i].Maintain = maintain(&v.Servers[i])
			}
		}
		history, err := newHistoryView(o, set, r)
		if err != nil {
			return nil, err
		}
		return []part{
			{template: "redundancy.head", data: v}, {template: "redundancy.servers", data: v}, {template: "redundancy.rollout", data: v},
			{template: "redundancy.history", data: history}, {template: "redundancy.topology", data: v},
		}, nil
	}
	return nil, notFound("set", "the current topology has no set "+id)
}
