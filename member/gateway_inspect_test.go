package member

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/gateway"
	"quorate/gateway/plant"
	"quorate/gateway/testbed"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// awaitSourceStates waits until a member lists these states of the only source, and returns them.
func awaitSourceStates(t *testing.T, m *Member, want ...string) (states []*quoratev1.SourceState) {
	t.Helper()
	service := quoratev1.NewSourceServiceClient(connectAs(t, m, pki.RoleViewer))
	testkit.Eventually(t, fmt.Sprint("the source is ", want), func() bool {
		list, _ := service.ListSources(t.Context(), &quoratev1.ListSourcesRequest{Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL}})
		if len(list.GetSources()) != 1 {
			return false
		}
		states = list.GetSources()[0].GetStates()
		return slices.EqualFunc(states, want, func(s *quoratev1.SourceState, state string) bool { return s.GetState() == state })
	})
	return states
}

func TestSourcesAndTagsAreShownAsAnyServerSeesThem(t *testing.T) {
	t.Parallel()
	all := devSettings(t, 3)
	members, first, second := openAll(t, all...), startTankLine(t), startTankLine(t, "urn:other")
	must(t, second.Set("Line.Recipe", strings.Repeat("ä", 200)))
	publishAsAdministrator(t, members[0], withSources(all[:2], ownSources(first.URL(), second.URL())))
	if states := awaitSourceStates(t, members[2], gateway.StateConnected, gateway.StateConnected); states[1].GetUrl() != second.URL() {
		t.Errorf("the states are %v", states)
	}
	service := quoratev1.NewSourceServiceClient(connectAs(t, members[2], pki.RoleViewer))
	top, err := service.BrowseTags(t.Context(), &quoratev1.BrowseTagsRequest{Server: "m2"})
	if len(top.GetTags()) != 1 || top.GetTags()[0].GetName() != "Line" {
		t.Fatalf("below Objects: %v, %v", top, err)
	}
	line := top.GetTags()[0].GetNode()
	var tags []*quoratev1.Tag
	for more := true; more; {
		page, err := service.BrowseTags(t.Context(), &quoratev1.BrowseTagsRequest{Server: "m2", Node: line, Offset: uint32(len(tags)), Limit: 4})
		must(t, err)
		tags, more = append(tags, page.GetTags()...), page.GetMore()
	}
	i := slices.IndexFunc(tags, func(tag *quoratev1.Tag) bool { return tag.GetName() == "Recipe" })
	if i < 0 || len(tags) <= 4 || tags[i].GetDataType() != "String" || tags[i].GetStatus() != "Good" || tags[i].GetValue() != strings.Repeat("ä", 126)+"…" {
		t.Errorf("the tags of %s are %v", line, tags)
	}

	must(t, second.Stop())
	stopMember(t, members[0])
	if states := awaitSourceStates(t, members[2], gateway.StateUnknown, gateway.StateLost); states[0].GetError() == "" || states[1].GetError() == "" {
		t.Errorf("a state lacks its reason: %v", states)
	}
	for request, want := range map[*quoratev1.BrowseTagsRequest]codes.Code{
		{}: codes.FailedPrecondition, {Server: "m1"}: codes.FailedPrecondition, {Server: "m2", Node: line}: codes.FailedPrecondition,
		{Server: "m9"}: codes.InvalidArgument, {Server: "m2", Node: "ns=x;i=y"}: codes.InvalidArgument, {Server: "m2", Node: "ns=99;i=1"}: codes.InvalidArgument,
	} {
		if _, err := service.BrowseTags(t.Context(), request); status.Code(err) != want {
			t.Errorf("%v: %v, want %v", request, err, want)
		}
	}
}

func differenceLines(all []*quoratev1.SourceDifference) (lines []string) {
	for _, d := range all {
		lines = append(lines, fmt.Sprintf("%s %s: %s | %s", d.GetKind(), d.GetPath(), d.GetA(), d.GetB()))
	}
	slices.Sort(lines)
	return lines
}

func TestDriftOfAStandbyIsFoundAndTold(t *testing.T) {
	t.Parallel()
	testbed.Need(t)
	// Counters that move are no difference, nor are other indexes.
	first := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1, Counters: 3, Before: []string{"urn:a", "urn:b"}})
	second := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1, Counters: 3, Before: []string{"urn:b"}})
	must(t, second.Do(nil, "drop", "Large"))
	must(t, second.Do(nil, "retype", "Register", "Double", 1))
	must(t, second.Do(nil, "set", "Name", "String", "line-b"))
	all := devSettings(t, 2, "gateway.compareInterval=1s")
	members := openAll(t, all...)
	publishAsAdministrator(t, members[0], withSources(all, ownSources(first.URL, second.URL)))
	awaitSourceStates(t, members[0], gateway.StateConnected, gateway.StateConnected)

	service := quoratev1.NewSourceServiceClient(connectAs(t, members[1], pki.RoleOperator))
	want := []string{
		"namespace urn:a: present | ", "node Line/Large: BaseDataVariableType of Double, rank 1 | ",
		"type Line/Register: BaseDataVariableType of Int32 | BaseDataVariableType of Double", "value Line/Name: line-a | line-b",
	}
	for _, request := range []*quoratev1.DiffSourceRequest{{Source: "tanks"}, {Source: "tanks", A: first.URL, B: second.URL}} {
		diff, err := service.DiffSource(t.Context(), request)
		got := slices.DeleteFunc(differenceLines(diff.GetDifferences()), func(line string) bool {
			return strings.Contains(line, "Counter") || strings.Contains(line, "StartOf") // Each archive begins when its source does.
		})
		if !slices.Equal(got, want) || diff.GetA().GetPartial() {
			t.Errorf("%v: %q, %v", request, got, err)
		}
	}
	if _, err := service.DiffSource(t.Context(), &quoratev1.DiffSourceRequest{Source: "tanks", A: "m1", B: first.URL + "/other"}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a URL that the topology lacks: %v", err)
	}

	told := func() (counts []uint32) {
		events, _ := quoratev1.NewEventServiceClient(connectAs(t, members[1], pki.RoleViewer)).ListEvents(t.Context(), &quoratev1.ListEventsRequest{})
		for _, e := range events.GetEvents() {
			if drift := e.GetSourceDrifted(); drift != nil {
				counts = append(counts, drift.GetDifferences())
			}
		}
		return counts
	}
	testkit.Eventually(t, "the drift is counted", func() bool { return members[0].inspector.States()["tanks"].GetDifferences() == 3 })
	must(t, first.Do(nil, "drop", "Large"))
	testkit.Eventually(t, "each change is told once", func() bool { return slices.Equal(told(), []uint32{2, 3}) })
}

func TestPlanReadsTheSourcesOfADraftAndChangesNothing(t *testing.T) {
	t.Parallel()
	all := devSettings(t, 2)
	members, line, gone := openAll(t, all...), startTankLine(t, "urn:new"), startTankLine(t)
	must(t, gone.Stop())
	publishAsAdministrator(t, members[0], withSources(all))
	plan := func(source *quoratev1.Source) []*quoratev1.PlannedSource {
		t.Helper()
		service := quoratev1.NewSourceServiceClient(connectAs(t, members[0], pki.RoleAdministrator))
		answer, err := service.PlanSources(t.Context(), &quoratev1.PlanSourcesRequest{Topology: withSources(all, source)})
		if len(answer.GetSources()) != 2 {
			t.Fatal(answer, err)
		}
		return answer.GetSources()
	}
	draft := ownSources(gone.URL(), gone.URL())
	draft.Members[1].Urls = append(draft.Members[1].Urls, line.URL())
	draft.LevelTo = &quoratev1.LevelTo{Level: "nsu=" + plant.Namespace + ";s=Line.ServiceLevel"}
	planned := plan(draft)
	if !strings.Contains(planned[0].GetError(), gone.URL()) || planned[1].GetTotal() != 3 || planned[1].GetDrafted().GetUrl() != line.URL() {
		t.Errorf("the plan of a new source is %v", planned)
	}
	if table := members[0].node.Local().State.Namespaces(); len(table) > 0 || line.Get("Line.ServiceLevel") != byte(0) {
		t.Errorf("the plan wrote to the source, or added %v", table)
	}
	testkit.Eventually(t, "its sessions have ended", func() bool { return line.Stats().Sessions == 0 })

	source := &quoratev1.Source{Id: "tanks", Policy: "None", Urls: []string{line.URL()}, Show: []*quoratev1.ShownNode{{Path: "Line/Recipe"}, {Path: "Line/Running"}}}
	publishAsAdministrator(t, members[0], withSources(all, source))
	awaitSourceStates(t, members[0], gateway.StateConnected, gateway.StateConnected)
	source.Show = []*quoratev1.ShownNode{{Path: "Line/Recipe", At: "Brewery"}, {Path: "Line/Nothing"}}
	planned = plan(source)
	got := differenceLines(planned[1].GetDifferences())
	if want := []string{"name Recipe: Recipe | Brewery/Recipe", "node Running: BaseDataVariableType of Boolean | "}; !slices.Equal(got, want) ||
		!slices.Equal(planned[1].GetNotFound(), []string{"Line/Nothing"}) {
		t.Errorf("the plan of another show is %q, and lacks %q", got, planned[1].GetNotFound())
	}
}
