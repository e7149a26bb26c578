package advice

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestARolloutThatWaitsSaysForWhomSinceWhenAndWhatHelps(t *testing.T) {
	const publish = "quorate topology publish -f FILE"
	// The Backup has applied, and was done with it 8 minutes ago.
	applied := func(p plant) {
		s := p.Rollouts[0].Servers[0]
		s.State, s.BegunAt = quoratev1.ApplyState_APPLY_STATE_APPLIED, timestamppb.New(night.Add(-9*time.Minute))
		s.Begun, s.Ended = durationpb.New(time.Hour), durationpb.New(time.Hour+time.Minute)
	}
	handOver := func(p plant) { applied(p); p.Rollouts[0].HandOverFrom = "m1" }
	lease := func(p plant, server string, rollout bool) {
		p.Leases = []*quoratev1.ApplyLease{{Key: &quoratev1.LeaseKey{Server: server}, Set: "line-a", Rollout: rollout, BegunAt: timestamppb.New(night.Add(-time.Hour))}}
	}
	for name, c := range map[string]struct {
		do       func(plant)
		server   string
		since    time.Duration
		commands []string
	}{
		"all is well":          {func(plant) {}, "", 0, nil},
		"dead before":          {func(p plant) { p.kill("m2", time.Hour) }, "m2", 10 * time.Minute, []string{startCommand, publish}},
		"dead since":           {func(p plant) { p.kill("m2", time.Minute) }, "m2", time.Minute, []string{startCommand, publish}},
		"not yet its turn":     {func(p plant) { p.kill("m1", time.Hour) }, "", 0, nil},
		"the Primary is dead":  {func(p plant) { applied(p); p.kill("m1", time.Hour) }, "m1", 8 * time.Minute, []string{"quorate topology swap line-a --to m2", startCommand, publish}},
		"cut off":              {func(p plant) { p.member("m2").LeaderContactAge = durationpb.New(time.Minute) }, "m2", 10 * time.Minute, []string{publish}},
		"about to hand over":   {handOver, "", 0, nil},
		"the heir is dead":     {func(p plant) { handOver(p); p.kill("m2", time.Minute) }, "m2", time.Minute, []string{startCommand, publish}},
		"the heir is away":     {func(p plant) { handOver(p); p.maintain("m2", time.Hour) }, "m2", 8 * time.Minute, []string{"quorate maintenance off m2"}},
		"somebody's lease":     {func(p plant) { lease(p, "m1", false) }, "m1", 10 * time.Minute, []string{"quorate lease end m1"}},
		"an apply before":      {func(p plant) { lease(p, "m1", true) }, "", 0, nil},
		"a dead one, left out": {func(p plant) { lease(p, "m9", true) }, "m9", 10 * time.Minute, []string{"quorate lease end m9"}},
	} {
		p := newPlant(1)
		p.rollOut(quoratev1.RolloutState_ROLLOUT_STATE_RUNNING, quoratev1.ApplyState_APPLY_STATE_PENDING)
		p.Concerns.RolloutsPublished = []*quoratev1.RolloutPublished{{Set: "line-a", At: timestamppb.New(night.Add(-10 * time.Minute))}}
		c.do(p)
		got := Trouble{Since: night}
		if held := HeldUp(p.GetOverviewResponse, night); len(held) > 0 {
			got = held[0]
		}
		var commands []string
		for _, step := range got.Next {
			commands = append(commands, step.Command)
		}
		if got.Server != c.server || night.Sub(got.Since) != c.since || !slices.Equal(commands, c.commands) {
			t.Errorf("%s: it waits for %q since %v, and %q helps", name, got.Server, night.Sub(got.Since), commands)
		}
	}
}
