package admin

import (
	"net/http"
	"strings"
	"testing"

	"quorate/glossary"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestAReasonLeadsToItsThreeLines(t *testing.T) {
	s := serve(t, viewer, Limits{})
	s.set(func(o *quoratev1.GetOverviewResponse) { o.Members[0].Reasons = []string{"mid-apply: " + hostile} })
	page := s.get(t, "/ui/redundancy/line-a")
	page.wants(t, http.StatusOK, `href="/ui/words/mid-apply"`, `hx-swap="innerHTML">mid-apply: &#34;&gt;&lt;script&gt;`)
	checkInert(t, "a reason", page.body)
	s.get(t, "/ui/words/mid-apply").wants(t, http.StatusOK, "What it is", "Clients", "What to do", "<code>quorate apply status</code>")
	s.get(t, "/ui/words/banana").wants(t, http.StatusNotFound, "There is no such word")

	_, foot, _ := strings.Cut(page.body, "<footer")
	if !strings.Contains(foot, `href="/ui/words/generation"`) || strings.Contains(foot, `href="/ui/words/outbox"`) {
		t.Errorf("the words of the page are %s", foot)
	}
	all := s.get(t, "/ui/words")
	for _, e := range glossary.All() {
		all.wants(t, http.StatusOK, `id="`+e.Slug()+`"`)
	}
}
