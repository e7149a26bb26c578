package admin

import (
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	quoratev1 "quorate/proto/quorate/v1"
)

const deadServer = "m2 does not answer: clients will have no Healthy server"

// expect has every plan say that.
func (s *site) expect(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answers[planMethod].(*quoratev1.PlanTopologyResponse).Outages = []*quoratev1.Outage{{Set: "line-a", Text: text, SwapTo: "m3"}}
}

// tick ticks the box of a page in its form.
func tick(t *testing.T, page answer, form url.Values) url.Values {
	t.Helper()
	box := regexp.MustCompile(`name="outage" value="([^"]+)">`).FindStringSubmatch(page.body)
	if box == nil {
		t.Fatalf("there is no box, or it is ticked already:\n%s", page.body)
	}
	form.Set(outageField, box[1])
	return form
}

func TestAnOutageIsSaidFirstAndNeedsTheBox(t *testing.T) {
	for address, method := range map[string]string{
		"/ui/redundancy/line-a/swap": publish, "/ui/redundancy/line-a/rollback": rollback, "/ui/redundancy/line-a/maintenance?server=m1&active=true": maintenance,
	} {
		s := readyToChange(t, operator)
		path, _, _ := strings.Cut(address, "?")
		page := s.get(t, address)
		page.lacks(t, `name="outage"`)

		// The server dies between the plan and the post.
		s.expect(deadServer)
		page = s.do(t, http.MethodPost, path, hiddenFields(page.body))
		page.wants(t, http.StatusConflict, "Refused: nothing was changed", deadServer, "/ui/redundancy/line-a/swap?to=m3")
		page.lacks(t, "data-ask")
		if fresh := s.get(t, address); !regexp.MustCompile(`</h1>\s*<div class="alert bad outage">`).MatchString(fresh.body) {
			t.Errorf("%s does not begin with the outage:\n%s", address, fresh.body)
		}

		// A tick is for what was shown, and not for what is worse.
		ticked := tick(t, page, hiddenFields(page.body))
		s.expect("m1 is Recovering, and " + deadServer)
		page = s.do(t, http.MethodPost, path, ticked)
		page.wants(t, http.StatusConflict, "m1 is Recovering")

		// Without a plan nothing is done.
		ticked = tick(t, page, hiddenFields(page.body))
		s.failures[planChange] = refused(codes.Unavailable, reasonNoLeader, "no leader", nil)
		s.do(t, http.MethodPost, path, ticked).wants(t, http.StatusServiceUnavailable, "There is no leader")
		if n := len(s.called(method)); n != 0 {
			t.Errorf("%s was called %d times", method, n)
		}

		delete(s.failures, planChange)
		if posted := s.do(t, http.MethodPost, path, ticked); posted.code != http.StatusSeeOther || len(s.called(method)) != 1 {
			t.Errorf("%s with the box ticked: %d\n%s", address, posted.code, posted.body)
		}
	}
}

func TestADocumentIsPlannedAgainWhenItIsPosted(t *testing.T) {
	s := readyToChange(t, operator)
	const remove = "/ui/topology/set/line-a/remove"
	page := s.get(t, remove)
	s.expect(deadServer)
	page = s.do(t, http.MethodPost, remove, hiddenFields(page.body))
	page.wants(t, http.StatusConflict, deadServer)
	s.do(t, http.MethodPost, remove, tick(t, page, hiddenFields(page.body))).wants(t, http.StatusSeeOther)
	if n := len(s.called(publish)); n != 1 {
		t.Errorf("it was published %d times", n)
	}
}

func TestASwapThatIsPostedTwiceFindsItsGeneration(t *testing.T) {
	s := readyToChange(t, operator)
	s.failures[planChange] = refused(codes.Aborted, "GENERATION_CONFLICT", "generation 4 is current, not 3", map[string]string{"current_generation": "4"})
	s.answers[getTopology] = &quoratev1.GetTopologyResponse{Generation: &quoratev1.Generation{Number: 4, PublishRequestId: "mine"}}
	for id, code := range map[string]int{"mine": http.StatusSeeOther, "another": http.StatusConflict} {
		s.do(t, http.MethodPost, "/ui/redundancy/line-a/swap", url.Values{"request": {id}, "based": {"3"}, "to": {"m2"}}).wants(t, code)
	}
	if n := len(s.called(publish)); n != 0 {
		t.Errorf("it was published %d times more", n)
	}
}

func TestAShellTakesACommandLineAsItWasMeant(t *testing.T) {
	words := []string{"plain", "--to=m2", "", "two words", "it's", `"$HOME"`, "`id`", "a;b|c&d", "*", "~", "#", `\`, "a\nb", "{a,b}", "grün"}
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `quorate() { printf '%s\0' "$@"; }; `+commandLine(words...)).Output()
	if got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"); err != nil || !slices.Equal(got, words) {
		t.Errorf("the shell made %q of %q: %v", got, words, err)
	}
}
