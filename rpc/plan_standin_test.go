package rpc

import (
	"testing"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestPlanShowsWhoStandsInForAPrimaryInMaintenance(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := openSimGroup(t, false)
		set := lineOf("line-a", &quoratev1.RedundancyPolicies{StandIn: 210}, "m1", "m2")
		r := &rehearsal{state: s.state().Snapshot()}
		for _, c := range []*logv1.Command{
			{RequestId: "publish", Body: &logv1.Command_PublishTopology{PublishTopology: s.publishOf(only(set))}},
			{RequestId: "maintain", Body: &logv1.Command_SetMaintenance{SetMaintenance: &logv1.SetMaintenance{Server: "m1", Active: true}}},
		} {
			if _, err := r.play(c); err != nil {
				t.Fatal(err)
			}
		}
		if level := fitness(nil).levelIn(r.state, "m2").GetLevel(); level != 100 {
			t.Errorf("in a set without sources the Backup has %d", level)
		}
		set.Sources = []*quoratev1.Source{{Id: "plc", Urls: []string{"opc.tcp://plc:4840"}}}
		planned, err := planRollouts(r.state, nil, &logv1.PublishTopology{ExpectedGeneration: 1, Topology: s.publishOf(only(set)).GetTopology()})
		if err != nil {
			t.Fatal(err)
		}
		if levels := planned[0].GetSteps()[0].GetLevels(); levels[0].GetLevel() != 0 || levels[1].GetLevel() != 210 {
			t.Errorf("in a gateway set the levels are %v", levels)
		}
	})
}
