package rpc

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// ailing is the fitness of members of which the words say what is wrong: "m2:silent m1:Recovering".
func ailing(words string) fitness {
	f := fitness{}
	for word := range strings.FieldsSeq(words) {
		id, what, _ := strings.Cut(word, ":")
		f[id] = &quoratev1.Member{Id: id, Reachable: what != "silent", Set: "line-a", Band: what}
		switch what {
		case "cut":
			f[id].LeaderContactAge = durationpb.New(time.Minute)
		case "witness":
			f[id].Set, f[id].Band = "", "NoData"
		}
	}
	return f
}

// rolledOut is a state in which the sets were published, and applied by all.
func rolledOut(t *testing.T, from *fsm.State, sets ...*quoratev1.RedundantSet) *fsm.State {
	t.Helper()
	p := &plan{rehearsal: rehearsal{state: from.Snapshot()}, rollout: &quoratev1.PlannedRollout{}}
	must := func(_ *logv1.Outcome, err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	command := fsm.PublishCommand(&logv1.PublishTopology{ExpectedGeneration: from.CurrentGeneration().GetNumber(), Topology: &quoratev1.Topology{Sets: sets}})
	command.RequestId = "publish"
	must(p.play(command))
	for _, set := range sets {
		p.set = set.GetId()
		must(nil, p.walk())
	}
	return p.state
}

type planning func(planner) (*quoratev1.PlanTopologyResponse, error)

func swapping(to string) planning {
	return func(p planner) (*quoratev1.PlanTopologyResponse, error) {
		answer, err := p.change(&quoratev1.PlanChangeRequest{Change: &quoratev1.PlanChangeRequest_Swap_{Swap: &quoratev1.PlanChangeRequest_Swap{Set: "line-a", To: to}}})
		return answer.GetPlan(), err
	}
}

func maintaining(server string) planning {
	return func(p planner) (*quoratev1.PlanTopologyResponse, error) { return p.maintenance(server) }
}

func publishing(force bool, sets ...*quoratev1.RedundantSet) planning {
	return func(p planner) (*quoratev1.PlanTopologyResponse, error) {
		return p.publish(&logv1.PublishTopology{Topology: &quoratev1.Topology{Sets: sets}, Force: force})
	}
}

// after plans in the state that a command leaves.
func after(c *logv1.Command, then planning) planning {
	return func(p planner) (*quoratev1.PlanTopologyResponse, error) {
		p.state, c.RequestId = p.state.Snapshot(), "before"
		if _, err := (&rehearsal{state: p.state}).play(c); err != nil {
			return nil, err
		}
		return then(p)
	}
}

func TestPlansKnowWhoIsAlive(t *testing.T) {
	pair, three := lineOf("line-a", nil, "m1", "m2"), lineOf("line-a", nil, "m1", "m2", "m3")
	with := func(p *quoratev1.RedundancyPolicies) *quoratev1.RedundantSet { return lineOf("line-a", p, "m1", "m2") }
	standIn, hot := with(&quoratev1.RedundancyPolicies{StandIn: 210}), with(&quoratev1.RedundancyPolicies{HotBackupsHealthy: true})
	m2Away := &logv1.Command{Body: &logv1.Command_SetMaintenance{SetMaintenance: &logv1.SetMaintenance{Server: "m2", Active: true}}}
	swapped := fsm.PublishCommand(&logv1.PublishTopology{ExpectedGeneration: 1, Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{lineOf("line-a", nil, "m2", "m1")}}})
	rollingBack := func(request *quoratev1.PlanChangeRequest) planning {
		return after(swapped, func(p planner) (*quoratev1.PlanTopologyResponse, error) {
			answer, err := p.change(request)
			return answer.GetPlan(), err
		})
	}
	const none = ": clients will have no Healthy server"
	testkit.Bubble(t, func(t *testing.T) {
		empty := openSimGroup(t, false).state()
		for name, c := range map[string]struct {
			set  *quoratev1.RedundantSet
			ails string
			plan planning
			// outage is its text, and last the action of the last step.
			outage, swapTo, last string
		}{
			"a swap in good days":       {pair, "", swapping(""), "", "", "done"},
			"a swap to a dead server":   {pair, "m2:silent", swapping(""), "m2 does not answer" + none, "", "wait for m2"},
			"a swap from a dead one":    {pair, "m1:silent", swapping(""), "", "", "wait for m1"},
			"to the fittest":            {three, "m2:silent", swapping(""), "", "", "wait for m2"},
			"another would do":          {three, "m1:silent m2:silent", swapping("m2"), "m2 does not answer, and m1 does not answer" + none, "m3", "wait for m1"},
			"to one that recovers":      {pair, "m2:Recovering", swapping(""), "m2 is Recovering" + none + " until m2 has recovered", "", "done"},
			"to one that is cut off":    {pair, "m2:cut", swapping(""), "m2 is cut off from the group" + none, "", "wait for m2"},
			"to one without a source":   {pair, "m2:NoSource", swapping(""), "m2 has lost a source" + none + " until that is mended", "", "done"},
			"to one in maintenance":     {pair, "", after(m2Away, swapping("")), "m2 is in maintenance" + none, "", "done"},
			"the stand-in has to apply": {standIn, "m2:silent", swapping(""), "m2 does not answer" + none + " during the roll-out", "", "wait for m2"},
			"the stand-in comes late": {
				with(&quoratev1.RedundancyPolicies{StandIn: 210, Apply: fsm.ApplyHandover}), "m2:silent", swapping(""), "m2 does not answer" + none + " until m1 stands in", "", "done",
			},
			"the group swaps back": {
				with(&quoratev1.RedundancyPolicies{Failover: fsm.FailoverAutomatic}), "m2:silent", swapping(""), "m2 does not answer" + none + " until the automatic failover", "", "wait for m2",
			},
			"a roll-out given up": {
				pair, "m1:silent", rollingBack(&quoratev1.PlanChangeRequest{Change: &quoratev1.PlanChangeRequest_RollbackSet{RollbackSet: "line-a"}}),
				"m1 does not answer" + none, "", "wait for m1",
			},
			"an old generation": {
				pair, "m1:silent", rollingBack(&quoratev1.PlanChangeRequest{Change: &quoratev1.PlanChangeRequest_RollbackTo{RollbackTo: 1}}),
				"m1 does not answer" + none, "", "wait for m1",
			},
			"maintenance of a Backup":    {pair, "", maintaining("m2"), "", "", "maintenance of m2"},
			"maintenance of the Primary": {pair, "", maintaining("m1"), "m1 goes into maintenance" + none, "m2", "maintenance of m1"},
			"of the last that answers":   {pair, "m1:silent", maintaining("m2"), "m1 does not answer, and m2 goes into maintenance" + none, "", "maintenance of m2"},
			"with a hot Backup":          {hot, "", maintaining("m1"), "", "", "maintenance of m1"},
			"declared once more":         {pair, "m1:silent", after(m2Away, maintaining("m2")), "", "", "maintenance of m2"},
			"another set is published":   {pair, "m1:silent", publishing(false, pair, lineOf("line-b", nil, "m3")), "", "", "done"},
			"forced on a dead Primary":   {pair, "m1:silent", publishing(true, pair), "m1 does not answer" + none, "m2", "wait for m1"},
			"the dead one is taken out":  {pair, "m1:silent", publishing(false, lineOf("line-a", nil, "m2")), "", "", "done"},
			"a witness takes over":       {pair, "m3:witness", publishing(false, lineOf("line-a", nil, "m3", "m2")), "", "", "done"},
			"the set is renamed":         {pair, "", publishing(false, lineOf("line-b", nil, "m1", "m2")), "", "", "done"},
			"the set is removed":         {pair, "", publishing(false, lineOf("line-b", nil, "m3")), "set line-a is removed" + none, "", "done"},
		} {
			planned, err := c.plan(planner{state: rolledOut(t, empty, c.set), fit: ailing(c.ails)})
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			var outage *quoratev1.Outage
			if len(planned.GetOutages()) > 0 {
				outage = planned.GetOutages()[0]
			}
			steps := planned.GetRollouts()[0].GetSteps()
			if len(planned.GetOutages()) > 1 || outage.GetText() != c.outage || outage.GetSwapTo() != c.swapTo || steps[len(steps)-1].GetAction() != c.last {
				t.Errorf("%s: %v, want %q and %q, and at last %q\n%s", name, planned.GetOutages(), c.outage, c.swapTo, c.last, describe(planned.GetRollouts()[0]))
			}
		}
	})
}
