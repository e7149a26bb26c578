package gateway

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"

	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// maxDifferences is how many a diff lists, and maxPlanned how many a plan does for one server.
	maxDifferences = 1000
	maxPlanned     = 20
	// apartShare is the share of their size by which numbers that are measured, or move, may differ.
	apartShare = 0.01
)

// View is a source as one member would show it with some settings.
type View struct {
	Member, Set string
	Source      *quoratev1.Source
}

// surveyed is what came of looking at a View.
type surveyed struct {
	*peerv1.SurveyResponse
	member string
	err    error
}

// surveyBoth looks at two views at the same time. One without a source is empty.
func (in *Inspector) surveyBoth(ctx context.Context, views [2]View, node string, values bool) (both [2]surveyed) {
	there := func(c peerv1.InspectServiceClient, ctx context.Context, r *peerv1.SurveyRequest, _ ...grpc.CallOption) (*peerv1.SurveyResponse, error) {
		return c.Survey(ctx, r, grpc.MaxCallRecvMsgSize(maxSurveyAnswer))
	}
	var asking sync.WaitGroup
	for i, v := range views {
		if both[i].member = v.Member; v.Source != nil {
			request := &peerv1.SurveyRequest{Set: v.Set, Source: v.Source, Node: node, Values: values}
			asking.Go(func() { both[i].SurveyResponse, both[i].err = inspectAt(ctx, in, v.Member, request, in.survey, there) })
		}
	}
	asking.Wait()
	return both
}

func (s surveyed) side() *quoratev1.SourceSide {
	if len(s.GetNodes()) == 0 {
		return nil
	}
	return &quoratev1.SourceSide{
		Member: s.member, Url: s.GetUrl(), Nodes: uint32(len(s.GetNodes()) - 1),
		Partial: slices.ContainsFunc(s.GetNodes(), func(n *peerv1.SurveyedNode) bool { return !n.GetComplete() }),
	}
}

// Diff compares two views, below a node unless that is empty.
func (in *Inspector) Diff(ctx context.Context, a, b View, node string) (*quoratev1.DiffSourceResponse, error) {
	both := in.surveyBoth(ctx, [2]View{a, b}, node, true)
	if err := cmp.Or(both[0].err, both[1].err); err != nil {
		return nil, err
	}
	all := differences(both[0].SurveyResponse, both[1].SurveyResponse)
	return &quoratev1.DiffSourceResponse{
		A: both[0].side(), B: both[1].side(), Differences: all[:min(len(all), maxDifferences)], Total: uint32(len(all)),
	}, nil
}

// Plan says what one member would show differently with drafted settings. One of the two may have
// no source. A source that can't be read now counts as empty: clients find nothing of it.
func (in *Inspector) Plan(ctx context.Context, now, drafted View) *quoratev1.PlannedSource {
	both := in.surveyBoth(ctx, [2]View{now, drafted}, "", false)
	planned := &quoratev1.PlannedSource{
		Set: cmp.Or(drafted.Set, now.Set), Source: cmp.Or(drafted.Source.GetId(), now.Source.GetId()), Member: now.Member,
		Now: both[0].side(), Drafted: both[1].side(), NotFound: both[1].GetNotFound(),
	}
	if err := both[1].err; err != nil {
		planned.Error = err.Error()
		return planned
	}
	all := differences(both[0].SurveyResponse, both[1].SurveyResponse)
	planned.Differences, planned.Total = all[:min(len(all), maxPlanned)], uint32(len(all))
	return planned
}

// surveyTree is a survey with what comparing needs.
type surveyTree struct {
	nodes []*peerv1.SurveyedNode
	byID  map[string]int
	below []int // how many nodes are below each
}

func treeOf(s *peerv1.SurveyResponse) surveyTree {
	t := surveyTree{nodes: s.GetNodes(), byID: map[string]int{}}
	if len(t.nodes) == 0 {
		t.nodes = []*peerv1.SurveyedNode{{Complete: true}}
	}
	t.below = make([]int, len(t.nodes))
	for i, n := range slices.Backward(t.nodes) {
		if t.byID[n.GetNode()] = i; i > 0 {
			t.below[t.parent(i)] += t.below[i] + 1
		}
	}
	return t
}

// parent is before i, whatever a member has sent.
func (t surveyTree) parent(i int) int { return min(int(t.nodes[i].GetParent()), i-1) }

func (t surveyTree) path(i int) string {
	var names []string
	for ; i > 0; i = t.parent(i) {
		names = append(names, t.nodes[i].GetName())
	}
	slices.Reverse(names)
	return clipped(strings.Join(names, "/"), maxErrorBytes)
}

// lacks says what another tree is known to lack of node i, unless it lacks the parent too.
func (t surveyTree) lacks(other surveyTree, i int) string {
	parent, ok := other.byID[t.nodes[t.parent(i)].GetNode()]
	switch _, has := other.byID[t.nodes[i].GetNode()]; {
	case has || !ok || !other.nodes[parent].GetComplete():
		return ""
	case t.below[i] > 0:
		return fmt.Sprintf("%s, with %d below it", t.nodes[i].GetType(), t.below[i])
	}
	return t.nodes[i].GetType()
}

// differences compares two surveys. Nodes are the same where their NodeIds are, as for clients.
func differences(first, second *peerv1.SurveyResponse) (all []*quoratev1.SourceDifference) {
	for _, uri := range first.GetNamespaces() {
		if !slices.Contains(second.GetNamespaces(), uri) {
			all = append(all, &quoratev1.SourceDifference{Kind: "namespace", Path: uri, A: "present"})
		}
	}
	for _, uri := range second.GetNamespaces() {
		if !slices.Contains(first.GetNamespaces(), uri) {
			all = append(all, &quoratev1.SourceDifference{Kind: "namespace", Path: uri, B: "present"})
		}
	}
	a, b := treeOf(first), treeOf(second)
	add := func(t surveyTree, i int, kind, x, y string) {
		if x != y {
			all = append(all, &quoratev1.SourceDifference{Kind: kind, Path: t.path(i), Node: t.nodes[i].GetNode(), A: x, B: y})
		}
	}
	for i := 1; i < len(b.nodes); i++ {
		add(b, i, "node", "", b.lacks(a, i))
	}
	for i := 1; i < len(a.nodes); i++ {
		add(a, i, "node", a.lacks(b, i), "")
		if j, ok := b.byID[a.nodes[i].GetNode()]; ok {
			x, y := a.nodes[i], b.nodes[j]
			add(a, i, "name", x.GetName(), y.GetName())
			if add(a, i, "type", x.GetType(), y.GetType()); x.GetType() == y.GetType() {
				kind, p, q := apart(x.GetValues(), y.GetValues())
				add(a, i, kind, p, q)
			}
		}
	}
	return all
}

// apart compares two readings at each side. They were not taken at the same instant, so a value
// that moves is apart only if it is a number, and farther from the other than both moved.
func apart(a, b []*peerv1.SurveyedValue) (kind, x, y string) {
	if len(a) != 2 || len(b) != 2 {
		return "", "", ""
	}
	if a[0].GetStatus() == a[1].GetStatus() && b[0].GetStatus() == b[1].GetStatus() && a[1].GetStatus() != b[1].GetStatus() {
		return "status", a[1].GetStatus(), b[1].GetStatus()
	}
	same := func(v, w *peerv1.SurveyedValue) bool {
		return v.GetChecksum() == w.GetChecksum() && v.GetText() == w.GetText()
	}
	still := same(a[0], a[1]) && same(b[0], b[1])
	differ := still && !same(a[1], b[1])
	if a[0].Number != nil && a[1].Number != nil && b[0].Number != nil && b[1].Number != nil && (!still || a[1].GetMeasured()) {
		p, q := a[1].GetNumber(), b[1].GetNumber()
		moved := math.Abs(p-a[0].GetNumber()) + math.Abs(q-b[0].GetNumber())
		differ = math.Abs(p-q) > 2*moved+apartShare*max(math.Abs(p), math.Abs(q))
	}
	switch {
	case !differ:
		return "", "", ""
	case a[1].GetText() == b[1].GetText():
		return "value", a[1].GetText(), "the same at first, and then another"
	}
	return "value", a[1].GetText(), b[1].GetText()
}
