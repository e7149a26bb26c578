package admin

import (
	"context"
	"fmt"
	"strconv"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

// resumeChange goes on with a roll-out that has stopped.
var resumeChange = change{
	pattern: redundancyPath + "/{set}/resume", params: []string{"set"}, method: quoratev1.ApplyService_ResumeApply_FullMethodName,
	plan: planResume, make: makeResume,
}

// rollbackChange gives a roll-out up.
var rollbackChange = change{
	pattern: redundancyPath + "/{set}/rollback", params: []string{"set"}, method: quoratev1.ApplyService_RollbackApply_FullMethodName,
	plan: planRollback, make: makeRollback,
}

// newWaitsView says for whom the roll-out of a set waits and what helps; nil if it does not wait.
func newWaitsView(o *quoratev1.GetOverviewResponse, set string, r *reader) *troubleView {
	for _, t := range advice.HeldUp(o, r.now) {
		if t.Set != set || t.Kind != advice.RolloutWaits {
			continue
		}
		v := newTroubleView(t, r.now)
		for _, step := range t.Next {
			button := buttonOf(step, r)
			if button != nil {
				button.ID = "rollout-" + button.ID // The top of the page may have the same.
			}
			v.Next = append(v.Next, stepView{Text: step.Text, Command: step.Command, Button: button})
		}
		return &v
	}
	return nil
}

// rollout reads the roll-out of the set that is meant.
func (r *reader) rollout(ctx context.Context) (*rolloutView, error) {
	id := r.arguments["set"]
	o, err := r.overview(ctx, id, 0)
	if err != nil {
		return nil, err
	}
	v := newRolloutView(rolloutOf(o, id))
	if v == nil {
		return nil, notFound("set", "there is no roll-out in set "+id)
	}
	return v, nil
}

func planResume(ctx context.Context, r *reader) (plan, error) {
	v, err := r.rollout(ctx)
	if err != nil {
		return plan{}, err
	}
	p := plan{Title: fmt.Sprintf("Resume the roll-out of generation %d", v.Generation), Template: "redundancy.resume", Data: v, Back: setPath(v.Set)}
	if v.Stopped {
		p.Button, p.Command = "Resume", commandLine("apply", "resume", v.Set)
	}
	return p, nil
}

func makeResume(ctx context.Context, r *reader, o order) (done, error) {
	answer, err := quoratev1.NewApplyServiceClient(r.conn).ResumeApply(ctx, &quoratev1.ResumeApplyRequest{RequestId: o.id, Set: r.arguments["set"]})
	if err != nil {
		return done{}, err
	}
	return done{
		text:     fmt.Sprintf("The roll-out of generation %d goes on.", answer.GetRollout().GetGeneration()),
		revision: answer.GetHeader().GetRevision(), back: setPath(r.arguments["set"]),
	}, nil
}

// rollbackView is what giving a roll-out up brings.
type rollbackView struct {
	*rolloutView
	// To is the last generation that every server of the set has applied.
	To    uint64
	Draft draftView
}

// reasonNothingApplied is why a roll-out can't be given up that has nothing before it.
const reasonNothingApplied = "NOTHING_APPLIED"

func rollbackRequest(r *reader) *quoratev1.PlanChangeRequest {
	return &quoratev1.PlanChangeRequest{Change: &quoratev1.PlanChangeRequest_RollbackSet{RollbackSet: r.arguments["set"]}}
}

func planRollback(ctx context.Context, r *reader) (plan, error) {
	v, err := r.rollout(ctx)
	if err != nil {
		return plan{}, err
	}
	p := plan{
		Title: fmt.Sprintf("Roll generation %d back in %s", v.Generation, v.Set), Template: "redundancy.rollback", Data: rollbackView{rolloutView: v},
		Back: setPath(v.Set), Wide: true,
	}
	if !v.Unfinished {
		return p, nil
	}
	planned, err := r.planChange(ctx, rollbackRequest(r))
	if err != nil {
		if pageErrorOf(err).Reason == reasonNothingApplied {
			return p, nil
		}
		return plan{}, err
	}
	view := rollbackView{rolloutView: v, To: planned.GetRollbackTo(), Draft: newDraftView(planned.GetPlan())}
	p.Data, p.Based, p.Outages = view, view.Draft.Based, view.Draft.Outages
	p.Button, p.Danger = fmt.Sprintf("Publish generation %d", view.Draft.Next), true
	p.Ask = fmt.Sprintf("Generation %d is given up in %s, which becomes as it was in generation %d.", v.Generation, v.Set, view.To)
	p.Command = commandLine("apply", "rollback", v.Set, "--expect", strconv.FormatUint(p.Based, 10))
	return p, nil
}

func makeRollback(ctx context.Context, r *reader, o order) (done, error) {
	// The service itself refuses, and audits, who may not; and it knows a form that is posted twice from one that was overtaken.
	if r.may(quoratev1.ApplyService_RollbackApply_FullMethodName) {
		request := rollbackRequest(r)
		request.ExpectedGeneration = &o.based
		if _, err := r.replan(ctx, o, request); err != nil && !overtaken(err) {
			return done{}, err
		}
	}
	answer, err := quoratev1.NewApplyServiceClient(r.conn).RollbackApply(ctx, &quoratev1.RollbackApplyRequest{
		RequestId: o.id, Set: r.arguments["set"], ExpectedGeneration: &o.based,
	})
	if err != nil {
		return done{}, err
	}
	return published(answer.GetGeneration(), answer.GetHeader(), r.arguments["set"]), nil
}
