package admin

import (
	"net/http"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
)

func (s *site) lastList() *quoratev1.ListEventsRequest {
	lists := s.called(quoratev1.EventService_ListEvents_FullMethodName)
	return lists[len(lists)-1].request.(*quoratev1.ListEventsRequest)
}

func TestTheTimelineAsksInTheReadersZone(t *testing.T) {
	s := serve(t, viewer, Limits{})
	const query = "/ui/timeline?people=1&by=ada+l&since=2026-03-01+22:00&until=06:00&zone="
	s.get(t, query+"Asia/Tokyo").wants(t, http.StatusOK, "from Sun 2026-03-01 22:00 until Mon 2026-03-02 06:00 (Asia/Tokyo)", "Complete since the group began",
		"quorate events --people --by &#39;ada l&#39; --since &#39;2026-03-01 22:00&#39; --until 06:00")
	asked := s.lastList()
	if !asked.GetRecall() || !asked.GetByPeople() || asked.GetActor() != "ada l" || asked.GetSince().AsTime().Hour() != 13 || asked.GetUntil().AsTime().Hour() != 21 {
		t.Errorf("asked for %v", asked)
	}
	for _, zone := range []string{"", "Nowhere/Land"} {
		if s.get(t, query+zone).wants(t, http.StatusOK, "06:00 (UTC)"); s.lastList().GetSince().AsTime().Hour() != 22 {
			t.Errorf("in the zone %q: %v", zone, s.lastList())
		}
	}
}

func TestTheTimelineKeepsAFormThatIsWrong(t *testing.T) {
	s := serve(t, viewer, Limits{})
	s.get(t, "/ui/timeline?since=lately&by=ada&set=gone").wants(t, http.StatusOK, "<code>since</code> must be like 8h", `value="lately"`, `value="ada"`, "<option selected>gone")
	s.get(t, "/ui/timeline?kind=nothing").wants(t, http.StatusOK, "<code>kind</code> must be one of topology")
	if lists := s.called(quoratev1.EventService_ListEvents_FullMethodName); len(lists) > 0 {
		t.Errorf("asked for %v", lists)
	}
}
