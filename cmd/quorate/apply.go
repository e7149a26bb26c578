package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

// watchInterval is how often --watch looks again.
const watchInterval = time.Second

func newApply(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply",
		Short: "Roll-outs: how far a published generation is applied, one server of a set after the other",
		Args:  cobra.ArbitraryArgs,
		RunE:  noVerb,
	}
	cmd.AddCommand(newApplyStatus(o), newApplyResume(o), newApplyRollback(o))
	return cmd
}

func newApplyStatus(o *options) *cobra.Command {
	var watch bool
	request := &quoratev1.GetApplyStatusRequest{}
	cmd := &cobra.Command{
		Use:   "status [SET]",
		Short: "Show each server's adopted and applied generation, and how its last apply went",
		Long: `Status shows the roll-out of each set, its servers in the order in which they apply. Below the table it says for whom a
roll-out waits, since when, and what helps. With --watch it shows them anew whenever something
changed, until every roll-out is done or one is stopped; then the exit code is 0 or 3.`,
		Args: cobra.MaximumNArgs(1),
	}
	read := addReadFlags(cmd)
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "go on showing it until nothing is under way")
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		var err error
		if request.Read, err = read.options(); err != nil {
			return err
		}
		if len(arguments) > 0 {
			request.Set = arguments[0]
		}
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		if watch {
			return o.watchApply(cmd.Context(), group, request)
		}
		status, err := o.readApplyStatus(cmd.Context(), group, request)
		if err != nil {
			return err
		}
		return o.show(status.GetApplyStatusResponse, status.print)
	}
	return cmd
}

// applyStatus is the roll-outs, with what holds them up by the overview of a moment later.
type applyStatus struct {
	*quoratev1.GetApplyStatusResponse
	held []advice.Trouble
	at   time.Time
}

func (o *options) readApplyStatus(ctx context.Context, group *connection, request *quoratev1.GetApplyStatusRequest) (applyStatus, error) {
	answer, err := quoratev1.NewApplyServiceClient(group).GetApplyStatus(ctx, request)
	s := applyStatus{GetApplyStatusResponse: answer}
	unfinished := func(r *quoratev1.Rollout) bool { return r.GetState() != quoratev1.RolloutState_ROLLOUT_STATE_DONE }
	if err != nil || o.output != outputTable || !slices.ContainsFunc(answer.GetRollouts(), unfinished) {
		return s, err
	}
	// The table stands without it, so a failure leaves only the advice out.
	all, _ := quoratev1.NewOverviewServiceClient(group).GetOverview(ctx, &quoratev1.GetOverviewRequest{Read: request.GetRead(), Set: request.GetSet()})
	s.at = time.Now()
	s.held = slices.DeleteFunc(advice.HeldUp(all, s.at), func(t advice.Trouble) bool { return request.GetSet() != "" && t.Set != request.GetSet() })
	return s, nil
}

func (s applyStatus) print(p *printer) {
	printRollouts(p, s.GetRollouts()...)
	for _, t := range s.held {
		p.line("\n%s", overview{at: s.at}.trouble(t))
		printNext(p, t.Next)
	}
}

// same says that there is nothing new to show.
func (s applyStatus) same(other applyStatus) bool {
	return slices.EqualFunc(s.GetRollouts(), other.GetRollouts(), func(a, b *quoratev1.Rollout) bool { return proto.Equal(a, b) }) &&
		slices.EqualFunc(s.held, other.held, func(a, b advice.Trouble) bool { return a.Title == b.Title })
}

// watchApply shows the roll-outs whenever they changed, until none is under way.
func (o *options) watchApply(ctx context.Context, group *connection, request *quoratev1.GetApplyStatusRequest) error {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	var before *applyStatus
	for {
		answer, err := o.readApplyStatus(ctx, group, request)
		if err != nil {
			return err
		}
		if before == nil || !answer.same(*before) {
			if err := o.show(answer.GetApplyStatusResponse, answer.print); err != nil {
				return err
			}
			before = &answer
		}
		running := false
		for _, rollout := range answer.GetRollouts() {
			switch rollout.GetState() {
			case quoratev1.RolloutState_ROLLOUT_STATE_STOPPED:
				return &stoppedRollout{set: rollout.GetSet()}
			case quoratev1.RolloutState_ROLLOUT_STATE_RUNNING:
				running = true
			}
		}
		if !running {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// stoppedRollout is what waiting for a roll-out ends with that a failed apply has stopped.
type stoppedRollout struct{ set string }

func (e *stoppedRollout) Error() string {
	return fmt.Sprintf("the roll-out of set %s is stopped: quorate apply resume %s, or quorate apply rollback %s", e.set, e.set, e.set)
}

func newApplyResume(o *options) *cobra.Command {
	return &cobra.Command{
		Use:   "resume SET",
		Short: "Go on with a roll-out that a failed apply has stopped: that server applies again",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, arguments []string) error {
			return o.apply(func(client quoratev1.ApplyServiceClient) error {
				answer, err := client.ResumeApply(cmd.Context(), &quoratev1.ResumeApplyRequest{RequestId: o.newRequestID(), Set: arguments[0]})
				if err != nil {
					return err
				}
				return o.show(answer, func(p *printer) { printRollouts(p, answer.GetRollout()) })
			})
		},
	}
}

func newApplyRollback(o *options) *cobra.Command {
	draft := &draftFlags{}
	cmd := &cobra.Command{
		Use:   "rollback SET",
		Short: "Give a roll-out up: publish the set as it was when all its servers had applied it, as a new generation",
		Args:  cobra.ExactArgs(1),
	}
	draft.addExpect(cmd)
	outage := addOutageFlags(cmd, o)
	outage.confirm.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		if err := outage.alsoAsk("give up the roll-out of set " + arguments[0]); err != nil {
			return err
		}
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		return draft.publish(cmd, o, func(client quoratev1.TopologyServiceClient, id string, expect uint64) (answer published, err error) {
			plan := planOf(client, &quoratev1.PlanChangeRequest{ExpectedGeneration: &expect, Change: &quoratev1.PlanChangeRequest_RollbackSet{RollbackSet: arguments[0]}})
			err = outage.guard(cmd.Context(), plan, func() (err error) {
				answer, err = quoratev1.NewApplyServiceClient(group).RollbackApply(cmd.Context(), &quoratev1.RollbackApplyRequest{
					RequestId: id, Set: arguments[0], ExpectedGeneration: &expect,
				})
				return err
			})
			return answer, err
		})
	}
	return cmd
}

func (o *options) apply(do func(quoratev1.ApplyServiceClient) error) error {
	group, err := o.connect()
	if err != nil {
		return err
	}
	defer group.Close()
	return do(quoratev1.NewApplyServiceClient(group))
}

func printRollouts(p *printer, rollouts ...*quoratev1.Rollout) {
	var rows [][]cell
	for _, r := range rollouts {
		for _, s := range r.GetServers() {
			rows = append(rows, text(r.GetSet(), r.GetGeneration(), rolloutState(r), s.GetServer(), applyState(s), s.GetAppliedGeneration(),
				s.GetAttempts(), moment(s.GetBegunAt()), applyTook(s), s.GetOutcome()))
		}
	}
	p.table([]string{"SET", "GENERATION", "ROLL-OUT", "SERVER", "APPLY", "APPLIED", "ATTEMPTS", "BEGUN", "TOOK", "OUTCOME"}, rows)
	for _, r := range rollouts {
		for _, s := range r.GetServers() {
			if s.GetState() == quoratev1.ApplyState_APPLY_STATE_FAILED && s.GetOutput() != "" {
				p.line("%s wrote: %s", s.GetServer(), singleLine(strings.TrimSpace(s.GetOutput())))
			}
		}
	}
}

func rolloutState(r *quoratev1.Rollout) cell {
	c := cell{text: strings.ToLower(strings.TrimPrefix(r.GetState().String(), "ROLLOUT_STATE_"))}
	switch r.GetState() {
	case quoratev1.RolloutState_ROLLOUT_STATE_DONE:
		c.colour = good
	case quoratev1.RolloutState_ROLLOUT_STATE_STOPPED:
		c.colour = bad
	default:
		c.colour = warn
	}
	return c
}

func applyState(s *quoratev1.ServerApply) cell {
	c := cell{text: strings.ToLower(strings.TrimPrefix(s.GetState().String(), "APPLY_STATE_"))}
	switch s.GetState() {
	case quoratev1.ApplyState_APPLY_STATE_APPLIED:
		c.colour = good
	case quoratev1.ApplyState_APPLY_STATE_FAILED:
		c.colour = bad
	case quoratev1.ApplyState_APPLY_STATE_APPLYING:
		c.colour = warn
	}
	return c
}

// applyTook is how long an apply took, in cluster time.
func applyTook(s *quoratev1.ServerApply) string {
	if s.GetBegun() == nil || s.GetEnded() == nil || s.GetEnded().AsDuration() < s.GetBegun().AsDuration() {
		return ""
	}
	return (s.GetEnded().AsDuration() - s.GetBegun().AsDuration()).Round(time.Millisecond).String()
}
