package member

import (
	"fmt"
	"testing"

	"quorate/gateway"
	"quorate/gateway/plant"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/redundancy"
	"quorate/testkit"
)

func TestTheRightFollowsTheSourceAndIsGivenBackAtAStop(t *testing.T) {
	t.Parallel()
	all := devSettings(t, 3)
	members := openAll(t, all...)
	cfg := plant.Config{Address: fmt.Sprint("127.0.0.1:", testkit.Ports(t)+1), Still: true}
	line, err := plant.Start(cfg)
	must(t, err)
	t.Cleanup(func() { _ = line.Stop() })
	tanks := ownSources(line.URL(), startTankLine(t).URL())
	tanks.Through = "peer"
	topology := withSources(all[:2], tanks)
	topology.Sets[0].Policies = &quoratev1.RedundancyPolicies{StandIn: 210}
	publishAsAdministrator(t, members[0], topology)
	primary, backup := members[0].manager.Load(), members[1].manager.Load()
	answers := func(g *gateway.Gateway) bool { return g.Answers(t.Context(), "tanks") }
	testkit.Eventually(t, "the Primary serves", func() bool {
		return primary.Right().Held && answers(members[0].gateway) && answers(members[1].gateway)
	})

	must(t, line.Stop())
	testkit.Eventually(t, "the Backup stands in, and the Primary has the source through it", func() bool {
		return backup.Right().Held && primary.Level().Band == redundancy.NoSource && answers(members[0].gateway)
	})
	line, err = plant.Start(cfg)
	must(t, err)
	testkit.Eventually(t, "the right is back", func() bool { return primary.Right().Held })

	stopMember(t, members[0])
	if level := primary.Level(); level.Band != redundancy.NoData || primary.Right().Held {
		t.Errorf("the Primary has stopped with %+v and %+v", level, primary.Right())
	}
	testkit.Eventually(t, "the Backup stands in again", func() bool { return backup.Right().Held })
}
