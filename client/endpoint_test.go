package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestNobodyCanBeReached(t *testing.T) {
	t.Parallel()
	c, err := Open(t.Context(), Options{Endpoints: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), brief)
	defer cancel()
	err = getPartition(ctx, c)
	if e := AsError(err); e == nil || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(e.Message, "no member could be reached, such as 127.0.0.1:1: ") ||
		!strings.Contains(e.Message, "connection refused") {
		t.Errorf("error %v", err)
	}
	if _, err := c.Partitions().StreamResolve(ctx); AsError(err) == nil {
		t.Errorf("error %v", err)
	}
	if err := errors.Join(c.Close(), c.Close()); err != nil {
		t.Error(err)
	}
	if err := getPartition(t.Context(), c); !errors.Is(err, errClientClosed) || status.Code(err) != codes.Canceled {
		t.Errorf("error %v", err)
	}
}

// TestChangesGoToTheLeader lets the leadership move.
func TestChangesGoToTheLeader(t *testing.T) {
	group := fakeGroup(t, 3)
	c := openOn(t, group, nil)
	lead := func(leader int) {
		var list []*quoratev1.Member
		for i, m := range group {
			list = append(list, &quoratev1.Member{Id: m.id, Leader: i == leader, GrpcAddress: m.address})
		}
		for i, m := range group {
			m.set(func() { m.leader, m.members = i == leader, list })
		}
	}
	for _, leader := range []int{2, 1, 0} {
		lead(leader)
		testkit.Eventually(t, "the client knows the leader, though its address is all that it was told", func() bool {
			if err := setPlacement(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			return c.Endpoints()[leader].Leader
		})
		before := len(group[leader].calls("SetPlacement"))
		for range 5 {
			if err := setPlacement(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		if n := len(group[leader].calls("SetPlacement")) - before; n != 5 {
			t.Errorf("m%d leads and got %d of 5 changes", leader+1, n)
		}
		if _, err := c.Gates().RenewGate(t.Context(), &quoratev1.RenewGateRequest{}); err != nil || len(group[leader].calls("RenewGate")) != 1 {
			t.Errorf("a renewal did not go to m%d, error %v", leader+1, err)
		}
	}
	// Reads go where they went.
	if err := getPartition(t.Context(), c); err != nil || len(group[0].calls("GetPartition")) != 1 {
		t.Errorf("error %v", err)
	}
}

// TestDeadMemberIsNotAsked stops a member and starts it again.
func TestDeadMemberIsNotAsked(t *testing.T) {
	group := fakeGroup(t, 2)
	c := openOn(t, group, nil)
	if err := getPartition(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	group[0].server.Stop()
	for range 10 {
		if err := getPartition(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, "the client has noticed", func() bool { return !c.Endpoints()[0].Ready })
	again := &fakeMember{id: "m1", leader: true, members: group[0].members}
	again.listen(t, group[0].address, nil)
	testkit.Eventually(t, "the client is connected again", func() bool { return c.Endpoints()[0].Ready })
	group[1].server.Stop()
	if err := getPartition(t.Context(), c); err != nil || len(again.calls("GetPartition")) != 1 {
		t.Errorf("error %v", err)
	}
}

// TestFrozenMemberRests lets a member accept calls and answer none: only the first of them waits for it.
func TestFrozenMemberRests(t *testing.T) {
	group := fakeGroup(t, 2)
	group[0].answer = func(ctx context.Context, _ string, _ int) error { return hangs(ctx) }
	c := openOn(t, group, func(o *Options) { o.AttemptTimeout = 150 * time.Millisecond })
	began := time.Now()
	for range 50 {
		if err := setPlacement(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	asked := len(group[0].calls("SetPlacement"))
	// It is asked again after 200 ms, 400 ms and so on.
	if most := 1 + int(time.Since(began)/restLeast); asked > most {
		t.Errorf("it was asked %d times in %v", asked, time.Since(began))
	}
}

func TestMembersAreLearned(t *testing.T) {
	group := fakeGroup(t, 3)
	c := openOn(t, group[:1], func(o *Options) { o.RefreshEvery = time.Second })
	testkit.Eventually(t, "three members are known", func() bool { return len(c.Endpoints()) == 3 })
	testkit.Eventually(t, "and connected", func() bool { return c.Endpoints()[1].Ready && c.Endpoints()[2].Ready })
	// One goes; the one that was given stays, whatever the group says.
	list := []*quoratev1.Member{{Id: "m3", GrpcAddress: group[2].address}}
	for _, m := range group {
		m.set(func() { m.members = list })
	}
	testkit.Eventually(t, "one is gone", func() bool { return len(c.Endpoints()) == 2 })
	if all := c.Endpoints(); all[0].Address != group[0].address || all[1].Member != "m3" {
		t.Errorf("endpoints %+v", all)
	}
	group[0].server.Stop()
	if err := getPartition(t.Context(), c); err != nil || len(group[2].calls("GetPartition")) != 1 {
		t.Errorf("error %v", err)
	}
}
