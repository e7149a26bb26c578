package admin

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func killMember(m *quoratev1.Member) {
	m.Reachable, m.ServiceLevel, m.Band, m.Peers, m.EndedAge = false, nil, "", nil, durationpb.New(time.Minute)
}

func TestASetThatIsDownLooksDownOnEveryPage(t *testing.T) {
	s := serve(t, operator, Limits{})
	s.get(t, "/ui/").wants(t, http.StatusOK, "Clients should use m1, opc.tcp://127.0.0.1:4841, because it is the Primary")
	s.get(t, "/ui/members").lacks(t, "Clients should use", "Nobody is Healthy")
	s.set(func(o *quoratev1.GetOverviewResponse) {
		killMember(o.Members[0])
		killMember(o.Members[1])
	})
	for _, section := range sections {
		s.get(t, root+section.path).wants(t, http.StatusOK, "Nobody is Healthy. Clients have no server, because m1 and m2 do not answer")
	}
}

func TestEachStepHasAButtonThatLeadsSomewhereForWhoMay(t *testing.T) {
	s := serve(t, operator, Limits{})
	back := time.Now().Add(2 * time.Hour).UTC().Truncate(time.Second)
	s.set(func(o *quoratev1.GetOverviewResponse) {
		o.Members[0].ServiceLevel, o.Members[0].Band = new(uint32), "Maintenance"
		o.Maintenance = []*quoratev1.Maintenance{{Server: "m1", Active: true, Reason: "<b>disk</b>", Actor: &quoratev1.Actor{Name: "ada"}, EstimatedReturn: timestamppb.New(back)}}
		o.Rollouts[0].State, o.Rollouts[0].Servers[1].State = quoratev1.RolloutState_ROLLOUT_STATE_STOPPED, quoratev1.ApplyState_APPLY_STATE_FAILED
		o.Concerns = &quoratev1.Concerns{StuckMigrations: 1, LongestStuck: o.Partitions.GetMigrations()[1]}
	})
	page := s.get(t, "/ui/members")
	page.wants(t, http.StatusOK, "m1 is expected back at <time datetime=\""+back.Format("2006-01-02T15:04:05"), "&lt;b&gt;disk", "<code>quorate maintenance off m1</code>")
	for id, path := range map[string]string{
		"swap-m2": "redundancy/line-a/swap?to=m2", "end-maintenance-m1": "redundancy/line-a/maintenance?active=false&amp;server=m1",
		"resume-line-a": "redundancy/line-a/resume", "rollback-line-a": "redundancy/line-a/rollback",
		"complete-p3": "partitions/id/p3/complete", "abort-p3": "partitions/id/p3/abort",
	} {
		page.wants(t, http.StatusOK, fmt.Sprintf(`id="next-%s" href="%s"`, id, root+path))
		s.get(t, root+strings.ReplaceAll(path, "&amp;", "&")).lacks(t, "There is no such page")
	}
	s.who = viewer
	s.get(t, "/ui/members").lacks(t, `id="next-`)
}

func TestWithAHundredSetsDownTheTopStaysShort(t *testing.T) {
	s := serve(t, operator, Limits{})
	s.set(func(o *quoratev1.GetOverviewResponse) {
		for i := range 100 {
			set := proto.CloneOf(o.Generation.GetTopology().GetSets()[0])
			set.Id = fmt.Sprint("set-", i)
			for j, server := range set.GetServers() {
				server.Member = fmt.Sprintf("s%d-%d", i, j)
				o.Members = append(o.Members, &quoratev1.Member{Id: server.GetMember()})
			}
			o.Generation.Topology.Sets = append(o.Generation.Topology.Sets, set)
		}
	})
	page := s.get(t, "/ui/")
	page.wants(t, http.StatusOK, "200 members do not answer", "Nobody is Healthy in 100 sets")
	if top, _, _ := strings.Cut(page.body[strings.Index(page.body, `id="part-1"`):], "<main"); strings.Count(top, "<li") > 10 {
		t.Errorf("the top of the page:\n%s", top)
	}
}
