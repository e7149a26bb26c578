package admin

import (
	"fmt"
	"net/http"
	"regexp"
	"testing"

	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestManySetsAreSearchedWithTroubleFirst(t *testing.T) {
	s := serve(t, viewer, Limits{})
	s.get(t, "/ui/").lacks(t, `name="find"`)
	s.set(func(o *quoratev1.GetOverviewResponse) {
		for i := 1; i < 100; i++ {
			set := proto.CloneOf(o.Generation.Topology.Sets[0])
			set.Id = fmt.Sprint("line-", i)
			for j, server := range set.GetServers() {
				m := proto.CloneOf(o.Members[j])
				m.Id, m.Set, m.Suffrage = fmt.Sprintf("n%d-%d", i, j), set.Id, quoratev1.Suffrage_SUFFRAGE_LEARNER
				// One set has lost its Backup, and a later one its Primary.
				m.Reachable = m.Id != "n40-1" && m.Id != "n70-0"
				server.Member, server.EndpointUrl, o.Members = m.Id, "opc.tcp://Host-"+m.Id, append(o.Members, m)
			}
			o.Generation.Topology.Sets = append(o.Generation.Topology.Sets, set)
		}
	})
	lists := func(path, kind, want string, says ...string) {
		t.Helper()
		page := s.get(t, path)
		page.wants(t, http.StatusOK, says...)
		var got []string
		for _, m := range regexp.MustCompile(`<tr id="`+kind+`-([^"]+)"`).FindAllStringSubmatch(page.body, -1) {
			got = append(got, m[1])
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s lists %v, want %s", path, got, want)
		}
	}
	lists("/ui/", "row", "[line-70 line-40 line-a line-1 line-2]", "100 sets</strong>, 2 in trouble", `href="/ui/redundancy?skip=5"`)
	s.get(t, "/ui/").wants(t, http.StatusOK, "201 members</strong>, 2 in trouble", `id="member-n70-0"`, `href="/ui/members?skip=5"`)
	lists("/ui/redundancy?skip=98", "row", "[line-98 line-99]", "99 to 100 of 100", "To the first")
	lists("/ui/redundancy?find=host-N41-1+", "row", "[line-41]", "Found 1 of 100 sets</strong>, none in trouble")
	lists("/ui/redundancy?find=%3Cb%3E", "row", "[]", "Found 0 of 100", `value="&lt;b&gt;"`)
	lists("/ui/redundancy?skip=500", "row", "[]", "To the first")
	lists("/ui/members?find=line-40", "member", "[n40-1 n40-0]")
	s.get(t, "/ui/members?skip=x").wants(t, http.StatusBadRequest, "<code>skip</code>")
}
