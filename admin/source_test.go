package admin

import (
	"net/http"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

// sourceAnswers are a source that m1 has lost, and its tags at m2.
func sourceAnswers() map[string]proto.Message {
	return map[string]proto.Message{
		quoratev1.SourceService_ListSources_FullMethodName: &quoratev1.ListSourcesResponse{Sources: []*quoratev1.ListedSource{{
			Set: "line-a", Source: &quoratev1.Source{Id: "plc", Writes: "forward"},
			States: []*quoratev1.SourceState{
				{Member: "m1", State: "Lost", Url: "opc.tcp://plc:4840", Error: "connection refused"},
				{Member: "m2", State: "Connected", Latency: durationpb.New(3 * time.Millisecond), MonitoredItems: 12},
			},
		}}},
		quoratev1.SourceService_BrowseTags_FullMethodName: &quoratev1.BrowseTagsResponse{More: true, Tags: []*quoratev1.Tag{
			{Node: "ns=4;s=A&B", Name: "Tank", NodeClass: "Object"},
			{Node: "ns=4;s=Level", Name: "Level", NodeClass: "Variable", DataType: "Double", Value: "<b>", Status: "UncertainLastUsableValue"},
		}},
	}
}

func TestThePageOfSources(t *testing.T) {
	page := serve(t, operator, Limits{}).get(t, "/ui/sources?node=ns%3D4%3Bs%3DLine&in=Line")
	page.wants(t, http.StatusOK,
		`data-label="m1" class="seen"><span class="level bad"><span class="band">Lost`, "connection refused", "12 monitored",
		`<strong class="id">m2</strong>`, `href="/ui/sources">Objects</a> / <bdi>Line<`, "node=ns%3D4%3Bs%3DA%26B", "offset=100",
		"&lt;b&gt;", `<span class="level warn"><span class="band">UncertainLastUsableValue`,
	)
	page.lacks(t, "could not be rendered")
	serve(t, operator, Limits{}).get(t, "/ui/sources?offset=x").wants(t, http.StatusOK, "offset: it is no number")
}
