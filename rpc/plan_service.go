package rpc

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// planner plans changes of one state, with the servers as they are now.
type planner struct {
	state *fsm.State
	fit   fitness
	// allowHealthURL is Config.AllowHealthURL.
	allowHealthURL func(server, url string) error
}

// planner asks the members, which takes time, and then reads: so the state is the newer part.
func (s *Server) planner(ctx context.Context, read *quoratev1.ReadOptions, expected *uint64) (planner, *quoratev1.ResponseHeader, error) {
	members, err := s.config.Node.Members(ctx)
	if err != nil {
		return planner{}, nil, err
	}
	view, header, err := s.read(ctx, read)
	if err != nil {
		return planner{}, nil, err
	}
	if expected != nil {
		if refusal := view.State.CheckExpected(*expected); refusal != nil {
			return planner{}, nil, refusal
		}
	}
	return planner{state: view.State, fit: fitnessOf(members), allowHealthURL: s.config.AllowHealthURL}, header, nil
}

// PlanTopology answers from a linearizable view what publishing would answer from the log.
func (t *topologyService) PlanTopology(ctx context.Context, request *quoratev1.PlanTopologyRequest) (*quoratev1.PlanTopologyResponse, error) {
	p, header, err := t.server.planner(ctx, nil, request.ExpectedGeneration)
	if err != nil {
		return nil, err
	}
	answer, err := p.publish(&logv1.PublishTopology{Topology: composedTopology(request.GetTopology()), Force: request.GetForce()})
	if err != nil {
		return nil, err
	}
	answer.Header = header
	return answer, nil
}

// PlanChange plans a change that is no document.
func (t *topologyService) PlanChange(ctx context.Context, request *quoratev1.PlanChangeRequest) (*quoratev1.PlanChangeResponse, error) {
	if request.GetChange() == nil {
		return nil, invalid("change", "is missing: give one of swap, rollback_to, rollback_set and maintenance_of")
	}
	p, header, err := t.server.planner(ctx, request.GetRead(), request.ExpectedGeneration)
	if err != nil {
		return nil, err
	}
	answer, err := p.change(request)
	if err != nil {
		return nil, err
	}
	answer.Header, answer.Plan.Header = header, header
	return answer, nil
}

func (p planner) change(request *quoratev1.PlanChangeRequest) (answer *quoratev1.PlanChangeResponse, err error) {
	answer = &quoratev1.PlanChangeResponse{}
	switch change := request.GetChange().(type) {
	case *quoratev1.PlanChangeRequest_MaintenanceOf:
		answer.Plan, err = p.maintenance(change.MaintenanceOf)
		return answer, err
	case *quoratev1.PlanChangeRequest_Swap_:
		answer, err = p.swap(change.Swap.GetSet(), change.Swap.GetTo())
	case *quoratev1.PlanChangeRequest_RollbackSet:
		answer.RollbackTo, _ = p.state.LastApplied(change.RollbackSet)
		answer.Draft, err = rollbackDraft(p.state, change.RollbackSet)
	case *quoratev1.PlanChangeRequest_RollbackTo:
		generation, refusal := p.state.WholeGeneration(change.RollbackTo)
		if refusal != nil {
			refusal.Field = "rollback_to"
			return nil, refusal
		}
		answer.RollbackTo, answer.Draft = generation.GetNumber(), generation.GetTopology()
	}
	if err != nil {
		return nil, err
	}
	answer.Plan, err = p.publish(&logv1.PublishTopology{Topology: answer.GetDraft(), ForceSet: request.GetRollbackSet()})
	return answer, err
}

// publish plans a publish on the current generation.
func (p planner) publish(publish *logv1.PublishTopology) (*quoratev1.PlanTopologyResponse, error) {
	draft, refusal := fsm.ValidateTopology(p.state, publish.GetTopology())
	if refusal != nil {
		return nil, refusal
	}
	current := p.state.CurrentGeneration()
	publish.Topology, publish.ExpectedGeneration = draft, current.GetNumber()
	if refusal := fsm.RefusalOf(p.state.Admit(fsm.PublishCommand(publish)).Outcome); refusal != nil {
		return nil, refusal
	}
	rollouts, err := planRollouts(p.state, p.fit, publish)
	if err != nil {
		return nil, err
	}
	noteHealthURLs(rollouts, draft, p.allowHealthURL)
	next := current.GetNumber() + 1
	return &quoratev1.PlanTopologyResponse{
		NextGeneration: next,
		Digest:         fsm.TopologyDigest(draft),
		Changes:        fsm.Diff(current.GetTopology(), draft),
		Levels:         plannedLevels(draft, next),
		Rollouts:       rollouts,
		Outages:        p.fit.outages(p.state, draft, rollouts),
	}, nil
}

// swap drafts the topology in which a Backup is the Primary of its set: the one that is named, or the fittest.
func (p planner) swap(id, to string) (*quoratev1.PlanChangeResponse, error) {
	answer := &quoratev1.PlanChangeResponse{Draft: proto.CloneOf(p.state.CurrentGeneration().GetTopology()), To: to}
	set := fsm.FindSet(answer.GetDraft(), id)
	if set == nil {
		return nil, noSet(id)
	}
	for _, heir := range p.fit.heirs(p.state, set) {
		answer.Backups = append(answer.Backups, heir.GetServer())
	}
	answer.From = primaryIn(p.fit.levelsOf(p.state, id)).GetServer()
	switch {
	case len(answer.GetBackups()) == 0:
		return nil, precondition(fsm.ReasonWrongRole, "set", "set %s has no Backup: add a server to it first", id)
	case to == "":
		answer.To = answer.GetBackups()[0]
	case to == answer.GetFrom():
		return nil, precondition(fsm.ReasonWrongRole, "to", "%s is the Primary of %s already", to, id)
	case !slices.Contains(answer.GetBackups(), to):
		return nil, refuse(logv1.Kind_KIND_NOT_FOUND, fsm.ReasonUnknownServer, "to", "set %s has no server %q; its fittest Backup is %s", id, to, answer.GetBackups()[0])
	}
	for _, server := range set.GetServers() {
		if server.Role = fsm.RoleBackup; server.GetMember() == answer.GetTo() {
			server.Role = fsm.RolePrimary
		}
	}
	return answer, nil
}

// maintenance plans that a server goes into maintenance. Declaring it again, as for a later return, takes nothing from anybody.
func (p planner) maintenance(server string) (*quoratev1.PlanTopologyResponse, error) {
	after := rehearsal{state: p.state.Snapshot()}
	if _, err := after.play(&logv1.Command{RequestId: "plan", Body: &logv1.Command_SetMaintenance{
		SetMaintenance: &logv1.SetMaintenance{Server: server, Active: true},
	}}); err != nil {
		return nil, err
	}
	answer := &quoratev1.PlanTopologyResponse{}
	set, _, ok := p.state.Server(server)
	if !ok {
		return answer, nil
	}
	walk := &plan{
		rehearsal: after, fit: p.fit, set: set.GetId(), clients: clientsOf(p.fit.levelsOf(p.state, set.GetId())),
		rollout: &quoratev1.PlannedRollout{Set: set.GetId(), Policies: set.GetPolicies(), Concerned: true},
	}
	walk.step("maintenance of " + server)
	answer.Rollouts = append(answer.Rollouts, walk.rollout)
	if _, declared := p.state.Maintenance(server); !declared {
		if outage := p.fit.outage(p.state, set, walk.rollout.GetSteps()); outage != nil {
			answer.Outages = append(answer.Outages, outage)
		}
	}
	return answer, nil
}
