package rpc

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

type applyService struct {
	quoratev1.UnimplementedApplyServiceServer
	server *Server
}

// GetApplyStatus returns how far the generations have come, in one set or in all.
func (a *applyService) GetApplyStatus(ctx context.Context, request *quoratev1.GetApplyStatusRequest) (*quoratev1.GetApplyStatusResponse, error) {
	view, header, err := a.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	if request.GetSet() == "" {
		return &quoratev1.GetApplyStatusResponse{Header: header, Rollouts: view.State.Rollouts()}, nil
	}
	rollout, ok := view.State.Rollout(request.GetSet())
	if !ok {
		return nil, noSet(request.GetSet())
	}
	return &quoratev1.GetApplyStatusResponse{Header: header, Rollouts: []*quoratev1.Rollout{rollout}}, nil
}

// ResumeApply goes on with a roll-out that was stopped.
func (a *applyService) ResumeApply(ctx context.Context, request *quoratev1.ResumeApplyRequest) (*quoratev1.ResumeApplyResponse, error) {
	outcome, err := a.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_ResumeApply{
		ResumeApply: &logv1.ResumeApply{Set: request.GetSet()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.ResumeApplyResponse{Header: a.server.headerAfter(outcome), Rollout: outcome.GetRollout()}, nil
}

// RollbackApply publishes the current topology with one set as it was in the last generation that all its servers applied. The other sets
// stay as they are: what was published of them since is not to be lost. The set is rolled out even if that changes nothing in it, as where the roll-out that is given up
// was forced: some server may have applied only a part.
func (a *applyService) RollbackApply(ctx context.Context, request *quoratev1.RollbackApplyRequest) (*quoratev1.RollbackApplyResponse, error) {
	view, header, err := a.server.read(ctx, nil)
	if err != nil {
		return nil, err
	}
	// A repeated call finds that the generation which it made is there; its draft can't be made again, since it began from another state.
	for _, g := range view.State.Generations(0, fsm.MaxGenerationsWhole) {
		if g.GetPublishRequestId() == request.GetRequestId() {
			return &quoratev1.RollbackApplyResponse{Header: header, Generation: g}, nil
		}
	}
	if refusal := view.State.CheckExpected(request.GetExpectedGeneration()); refusal != nil {
		return nil, refusal
	}
	draft, err := rollbackDraft(view.State, request.GetSet())
	if err != nil {
		return nil, err
	}
	outcome, err := a.server.propose(ctx, request.GetRequestId(), fsm.PublishCommand(&logv1.PublishTopology{
		ExpectedGeneration: request.GetExpectedGeneration(), Topology: draft, ForceSet: request.GetSet(),
	}))
	if err != nil {
		return nil, err
	}
	return &quoratev1.RollbackApplyResponse{Header: a.server.headerAfter(outcome), Generation: outcome.GetGenerationPublished()}, nil
}

// rollbackDraft is the current topology with one set of an older generation.
func rollbackDraft(state *fsm.State, id string) (*quoratev1.Topology, error) {
	rollout, ok := state.Rollout(id)
	if !ok {
		return nil, noSet(id)
	}
	if rollout.GetState() == quoratev1.RolloutState_ROLLOUT_STATE_DONE {
		return nil, precondition(ReasonRolloutDone, "set", "every server of set %s has applied generation %d: there is nothing to give up",
			id, rollout.GetGeneration())
	}
	good, ok := state.LastApplied(id)
	if !ok {
		return nil, precondition(ReasonNothingApplied, "set", "there is no generation that every server of set %s has applied", id)
	}
	generation, refusal := state.WholeGeneration(good)
	if refusal != nil {
		return nil, refusal
	}
	before := fsm.FindSet(generation.GetTopology(), id)
	if before == nil {
		return nil, precondition(ReasonNothingApplied, "set", "set %s is not in generation %d, the last that its servers applied", id, good)
	}
	draft := proto.CloneOf(state.CurrentGeneration().GetTopology())
	for i, set := range draft.GetSets() {
		if set.GetId() == id {
			draft.Sets[i] = before
		}
	}
	return draft, nil
}

// Reasons of this service's own.
const (
	ReasonUnknownSet     = "UNKNOWN_SET"
	ReasonRolloutDone    = "ROLLOUT_DONE"
	ReasonNothingApplied = "NOTHING_APPLIED"
)

func noSet(set string) error {
	return refuse(logv1.Kind_KIND_NOT_FOUND, ReasonUnknownSet, "set", "the current topology has no set %q", set)
}

func precondition(reason, field, format string, args ...any) error {
	return refuse(logv1.Kind_KIND_PRECONDITION, reason, field, format, args...)
}

// refuse returns a refusal that is found before anything is proposed, and looks as if the state machine had found it.
func refuse(kind logv1.Kind, reason, field, format string, args ...any) error {
	return &fsm.Refusal{Refusal: &logv1.Refusal{Kind: kind, Reason: reason, Field: field, Message: fmt.Sprintf(format, args...)}}
}
