package node

import (
	"testing"
	"time"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
)

// TestCommandsWaitForAnnouncements has a group so new that nobody has said what he can apply, and then one whose member never does.
func TestCommandsWaitForAnnouncements(t *testing.T) {
	n := startGroup(t, 1, nil).leader()
	create := func(request, partition string) (*logv1.Outcome, time.Duration) {
		began := time.Now()
		o, err := n.Propose(t.Context(), &logv1.Command{RequestId: request, Actor: publishCommand("p", 0).GetActor(), Body: &logv1.Command_CreatePartitions{
			CreatePartitions: &logv1.CreatePartitions{Placement: "a", Ids: []string{partition}},
		}})
		if err != nil {
			t.Fatal(err)
		}
		return o, time.Since(began)
	}
	if o, _ := create("c1", "p1"); fsm.RefusalOf(o) != nil {
		t.Errorf("in a new group: %v", o)
	}
	n = startGroup(t, 1, func(c *Config) { c.Announce = nil }).leader()
	if o, took := create("c2", "p2"); fsm.RefusalOf(o).GetReason() != fsm.ReasonNotYetSupported || took < announceWait {
		t.Errorf("with a member that never says what it can apply: %v after %v", o, took)
	}
}
