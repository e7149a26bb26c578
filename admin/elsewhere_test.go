package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func (s *site) among(sites ...Site) {
	s.config.Sites = func() (string, []Site) { return "g1", append([]Site(nil), sites...) }
}

func (s *site) served(target, origin string) *httptest.ResponseRecorder {
	request, w := httptest.NewRequest(http.MethodGet, target, nil), httptest.NewRecorder()
	if origin != "" {
		request.Header.Set("Origin", origin)
	}
	s.ServePage(w, request, viewer)
	return w
}

func TestThePolicyNamesTheOtherMembersAndNothingElse(t *testing.T) {
	s := serve(t, viewer, Limits{})
	s.among(
		Site{"m1", "one.example:1", true}, Site{"a-learner", "10.0.0.9:9", false}, Site{"m2", "two.example:2", true}, Site{"six", "[fd00::6]:6", true},
		Site{"new", "", true}, Site{"star", "*:1", true}, Site{"more", "x; script-src *:1", true}, Site{"port", "x:*", true}, Site{hostile, "x_y:1", true},
	)
	w := s.served("https://one.example:1/ui/", "")
	want := "; connect-src 'self' https://two.example:2/ui/here https://10.0.0.9:9/ui/here; form-action 'self';"
	if policy := w.Header().Get("Content-Security-Policy"); !strings.Contains(policy, want) {
		t.Errorf("the policy is %s", policy)
	}
	checkInert(t, "a page among others", w.Body.String())
	if page := w.Body.String(); !strings.Contains(page, "https://[fd00::6]:6") || strings.Contains(page, "script-src") {
		t.Errorf("the page is %s", page)
	}

	var many []Site
	for i := range 2 * maxElsewhere {
		many = append(many, Site{Member: fmt.Sprint("n", i), Address: fmt.Sprint("127.0.0.1:", i+1)})
	}
	s.among(many...)
	if policy := s.served("/ui/", "").Header().Get("Content-Security-Policy"); strings.Count(policy, " http://") != maxElsewhere {
		t.Errorf("the policy among many is %s", policy)
	}
}

func TestAMemberSaysThatItIsThereToWhoNamesIt(t *testing.T) {
	s := serve(t, viewer, Limits{})
	s.among()
	const origin = "https://two.example:2"
	for query, code := range map[string]int{"group=g1&member=m1": 204, "group=g2&member=m1": 404, "group=g1&member=m2": 404, "member=m1": 404} {
		w := s.served(herePath+"?"+query, origin)
		if heard := w.Header().Get("Access-Control-Allow-Origin") == origin; w.Code != code || heard != (code == 204) {
			t.Errorf("%s: %d, %v", query, w.Code, w.Header())
		}
	}
	if w := s.served("/ui/?group=g1&member=m1", origin); w.Header().Get("Access-Control-Allow-Origin") != "" {
		t.Error("another origin may read a page")
	}
	s.Close()
	if w := s.served(herePath+"?group=g1&member=m1", origin); w.Code != http.StatusServiceUnavailable {
		t.Errorf("a member that stops: %d", w.Code)
	}
}
