package admin

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/input"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// plantDocument has everything that the form doesn't show.
const plantDocument = `
sets:
  - id: line-a
    mode: WARM
    policies: {max_servers: 2, stand_in: 210, failover_after: 90s, levels: [{band: Recovering, backup: 25}]}
    address: {ip: 192.0.2.7/24}
    sources: [{id: plc, urls: ["opc.tcp://127.0.0.1:1"]}]
    servers:
      - {member: m1, role: Primary, application_uri: "urn:t:m1", endpoint_url: "opc.tcp://m1:1", health_url: "http://m1/healthz"}
      - {member: m2, role: Backup, application_uri: "urn:t:m2", endpoint_url: "opc.tcp://m2:1", health_url: "http://m2/healthz"}
  - {id: line-b, mode: HOT, policies: {max_servers: 2}, servers: [{member: m9, role: Primary}]}
origins: [{id: nas, type: nfs, priority: 0, enabled: false, nfs: {path: /mnt/nas}}]
subtrees: [{path: /recipes, keep: true}]
`

// plantWith is that document with pairs of texts replaced.
func plantWith(t *testing.T, pairs ...string) *quoratev1.Topology {
	t.Helper()
	topology := &quoratev1.Topology{}
	if _, err := input.ParseMessage([]byte(strings.NewReplacer(pairs...).Replace(plantDocument)), "topology", topology); err != nil {
		t.Fatal(err)
	}
	return topology
}

// editing is a site whose group keeps generations, and takes any draft that expects the current one.
type editing struct {
	*site
	t *testing.T
	// generations are by number; the first is the empty one.
	generations []*quoratev1.Topology
	// outages are what every plan says.
	outages []*quoratev1.Outage
}

func startEditing(t *testing.T, topologies ...*quoratev1.Topology) *editing {
	e := &editing{site: serve(t, operator, Limits{}), t: t, generations: []*quoratev1.Topology{nil}}
	e.config.Connect = func(who pki.Identity, _ string) (grpc.ClientConnInterface, error) {
		return editingCaller{caller{group: e.group, who: who}, e}, nil
	}
	e.set(func(o *quoratev1.GetOverviewResponse) {
		o.Generation = nil
		for _, m := range o.Members {
			m.Set, m.ApplicationUri, m.OpcuaUrl, m.HealthUrl = "", "urn:t:"+m.Id, "opc.tcp://"+m.Id+":1", "http://"+m.Id+"/healthz"
		}
	})
	for _, topology := range topologies {
		e.publish(topology)
	}
	return e
}

func (e *editing) publish(topology *quoratev1.Topology) {
	e.generations = append(e.generations, topology)
	e.set(func(o *quoratev1.GetOverviewResponse) {
		o.Generation = &quoratev1.Generation{Number: uint64(len(e.generations) - 1), Topology: topology, Actor: &quoratev1.Actor{Name: "ada"}}
		for _, m := range o.Members {
			m.Set = ""
			for _, set := range topology.GetSets() {
				if slices.ContainsFunc(set.GetServers(), func(s *quoratev1.RedundantServer) bool { return s.GetMember() == m.GetId() }) {
					m.Set = set.GetId()
				}
			}
		}
	})
}

type editingCaller struct {
	caller
	*editing
}

// Invoke implements grpc.ClientConnInterface.
func (c editingCaller) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	if err := c.failures[method]; err != nil {
		return err
	}
	current := uint64(len(c.generations) - 1)
	if r, ok := args.(interface{ GetExpectedGeneration() uint64 }); ok && r.GetExpectedGeneration() != current {
		return refused(codes.Aborted, "GENERATION_CONFLICT", "another is current", map[string]string{"current_generation": fmt.Sprint(current)})
	}
	var answer proto.Message
	switch r := args.(type) {
	case *quoratev1.GetTopologyRequest:
		answer = &quoratev1.GetTopologyResponse{Generation: &quoratev1.Generation{Topology: c.generations[r.GetGeneration()]}}
	case *quoratev1.DiffTopologyRequest:
		answer = &quoratev1.DiffTopologyResponse{Changes: fsm.Diff(c.generations[r.GetFrom()], c.generations[r.GetTo()])}
	case *quoratev1.PlanTopologyRequest:
		answer = &quoratev1.PlanTopologyResponse{NextGeneration: current + 1, Changes: fsm.Diff(c.generations[current], r.GetTopology()), Outages: c.outages}
	case *quoratev1.PublishTopologyRequest:
		c.publish(r.GetTopology())
		answer = &quoratev1.PublishTopologyResponse{Generation: &quoratev1.Generation{Number: current + 1}}
	default:
		return c.caller.Invoke(ctx, method, args, reply)
	}
	proto.Merge(reply.(proto.Message), answer)
	return nil
}

// form returns what a browser would post of the editor's form, or of that which publishes; nil if the page has none.
func (a answer) form(t *testing.T, editor bool) (form url.Values) {
	t.Helper()
	page, err := html.Parse(strings.NewReader(a.body))
	if err != nil {
		t.Fatal(err)
	}
	attributes := func(n *html.Node) url.Values {
		all := url.Values{}
		for _, a := range n.Attr {
			all.Set(a.Key, a.Val)
		}
		return all
	}
	for f := range page.Descendants() {
		if f.Data != "form" || attributes(f).Get("method") != "post" || (attributes(f).Get("id") == "editor") != editor {
			continue
		}
		form = url.Values{}
		for n := range f.Descendants() {
			switch has := attributes(n); {
			case n.Data == "input" && (has.Has("checked") || has.Get("type") != "radio" && has.Get("type") != "checkbox"):
				form.Add(has.Get("name"), has.Get("value"))
			case n.Data == "textarea":
				form.Set(has.Get("name"), n.FirstChild.Data)
			case n.Data == "option" && (has.Has("selected") || !form.Has(attributes(n.Parent).Get("name"))):
				form.Set(attributes(n.Parent).Get("name"), has.Get("value"))
			}
		}
	}
	return form
}

// press enters pairs of field and value into the editor of a page, and presses a button.
func (e *editing) press(path string, page answer, button string, pairs ...string) answer {
	e.t.Helper()
	form := page.form(e.t, true)
	for pair := range slices.Chunk(append(pairs, "edit", button), 2) {
		form.Set(pair[0], pair[1])
	}
	next := e.do(e.t, http.MethodPost, path, form)
	checkInert(e.t, path, next.body)
	return next
}

// confirm publishes what a page has planned, which has to make want the current topology.
func (e *editing) confirm(path string, page answer, want *quoratev1.Topology) {
	e.t.Helper()
	if posted := e.do(e.t, http.MethodPost, path, page.form(e.t, false)); posted.code != http.StatusSeeOther {
		e.t.Fatalf("%d\n%s\nafter\n%s", posted.code, posted.body, page.body)
	}
	if got := e.generations[len(e.generations)-1]; !proto.Equal(got, want) {
		e.t.Errorf("published, against what was wanted: %v\n%v", fsm.Diff(want, got), got)
	}
}

const (
	lineA   = "/ui/topology/set/line-a"
	asYAML  = "/ui/topology/yaml"
	serverB = `health_url: "http://m2/healthz"}`
	serverC = serverB + `
      - {member: m3, role: Backup, application_uri: "urn:t:m3", endpoint_url: "opc.tcp://m3:1", health_url: "http://m3/healthz"}`
)

func TestEditorAddsAServerAndLeavesTheRest(t *testing.T) {
	e := startEditing(t, plantWith(t))
	page := e.press(lineA, e.get(t, lineA), "plan")
	page.wants(t, http.StatusOK, "Nothing to publish yet")
	page.lacks(t, "Publish generation")
	page = e.press(lineA, page, "add")
	page.wants(t, http.StatusOK, "m3 becomes Backup of line-a.", "quorate topology add-server line-a m3 --expect 1", "Every member runs a server already")
	// The short command would not do this.
	other := e.press(lineA, page, "plan", "m3:endpoint_url", "opc.tcp://nat:1")
	other.wants(t, http.StatusOK, "quorate topology publish -f topology.yaml --expect 1", "endpoint_url: opc.tcp://nat:1", "m3 itself says opc.tcp://m3:1")
	e.press(lineA, page, "add", "member", "m3").wants(t, http.StatusBadRequest, "can&#39;t be added")
	e.confirm(lineA, page, plantWith(t, serverB, serverC, "max_servers: 2, stand", "max_servers: 3, stand"))
}

func TestEditorChangesAndRemoves(t *testing.T) {
	e := startEditing(t, plantWith(t, serverB, serverC))
	page := e.press(lineA, e.get(t, lineA), "remove:m3", "primary", "m2", "mode", "COLD", "stand_in", "", "failover", "automatic", "lease_time", " 1.5s ")
	page.wants(t, http.StatusOK, "m3 leaves line-a. m1 becomes Backup of line-a. m2 becomes Primary of line-a.", `<option value="m3">`)
	changed := []string{"m1, role: Primary", "m1, role: Backup", "m2, role: Backup", "m2, role: Primary", "WARM", "COLD", "stand_in: 210", "failover: automatic, lease_time: 1500ms"}
	e.confirm(lineA, page, plantWith(t, changed...))

	const remove = "/ui/topology/set/line-b/remove"
	page = e.get(t, remove)
	page.wants(t, http.StatusOK, "The servers of line-b go to level 1")
	e.confirm(remove, page, plantWith(t, append(changed, "  - {id: line-b", "#")...))
	e.get(t, remove).wants(t, http.StatusNotFound)
	e.get(t, "/ui/topology/set/line-b").wants(t, http.StatusNotFound)
}

func TestEditorMakesTheFirstTopology(t *testing.T) {
	const add = "/ui/topology/add"
	e := startEditing(t)
	e.get(t, "/ui/topology").wants(t, http.StatusOK, "There is no set yet", add, "Members in no set: m1, m2, m3")
	e.get(t, asYAML).wants(t, http.StatusOK, "{}")
	page := e.press(add, e.get(t, add), "add")
	page.wants(t, http.StatusBadRequest, "give the set a name", `value="urn:t:m1"`)
	page = e.press(add, page, "add", "id", "line-a")
	want := plantWith(t).GetSets()[0]
	e.confirm(add, page, &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{
		{Id: "line-a", Mode: "WARM", Policies: &quoratev1.RedundancyPolicies{MaxServers: 2}, Servers: want.GetServers()},
	}})
	// A new set never takes the place of one that is there.
	e.press(add, e.get(t, add), "add", "id", "line-a").wants(t, http.StatusBadRequest, "there is a set of this name already")
}

func TestEditorErrorsStandAtTheirFields(t *testing.T) {
	e := startEditing(t, plantWith(t))
	opened := e.get(t, lineA)
	at := func(page answer, field, text string) {
		t.Helper()
		page.wants(t, http.StatusBadRequest, `id="`+field+`-says" class="says" aria-live="polite"><span class="error">`+text)
		if got := page.form(t, true).Get("m1:health_url"); got != hostile || page.form(t, false) != nil {
			t.Errorf("%s: the form has %q, and publishes %v", field, got, page.form(t, false))
		}
	}
	page := e.press(lineA, opened, "plan", "m1:health_url", hostile, "stand_in", hostile, "lease_time", "3")
	at(page, "stand_in", "must be a whole number")
	at(page, "lease_time", "must be a duration with its unit")
	for path, field := range map[string]string{
		"servers[1].endpoint_url": "m2:endpoint_url", "policies.stand_in": "stand_in", "mode": "mode", "servers": "server", "servers[0].role": "server",
	} {
		e.failures[planMethod] = invalid("topology.sets[0]."+path, "not so")
		at(e.press(lineA, opened, "plan", "m1:health_url", hostile), field, "not so")
	}
	// What is wrong elsewhere is named, and not put beside a field of the same name.
	e.failures[planMethod] = invalid("topology.sets[1].mode", "not so")
	page = e.press(lineA, opened, "plan")
	page.wants(t, http.StatusBadRequest, "<code>sets[line-b].mode</code>", "which keeps what you entered")
	page.lacks(t, "aria-invalid")

	delete(e.failures, planMethod)
	page = e.press(lineA, opened, "plan", "mode", "HOT")
	e.failures[publish] = refused(codes.PermissionDenied, "", "only an administrator may", nil)
	page = e.do(t, http.MethodPost, lineA, page.form(t, false))
	page.wants(t, http.StatusForbidden, "only an administrator may", `<option value="HOT" selected>`)
	e.who = viewer
	e.get(t, "/ui/topology").lacks(t, "Edit…", "Add a set")
	if page = e.press(lineA, page, "plan"); page.form(t, false) != nil {
		t.Error("a viewer is offered to publish")
	}
}

func TestEditorKeepsWhatOthersPublishMeanwhile(t *testing.T) {
	e := startEditing(t, plantWith(t))
	page := e.press(lineA, e.get(t, lineA), "add", "stand_in", "220")
	mine := []string{serverB, serverC, "max_servers: 2, stand_in: 210", "max_servers: 3, stand_in: 220"}
	theirs := []string{"m1, role: Primary", "m1, role: Backup", "m2, role: Backup", "m2, role: Primary", "/recipes", "/firmware", "HOT", "COLD"}
	e.publish(plantWith(t, theirs...))
	page = e.do(t, http.MethodPost, lineA, page.form(t, false))
	page.wants(t, http.StatusConflict, "yours was not published", "Generation 2 was published meanwhile</strong>, by ada", "<code>sets[line-b].mode</code>: HOT → COLD")
	if updated := e.press(lineA, page, "update").form(t, true); updated.Get("primary") != "m2" || updated.Get("stand_in") != "220" || updated.Get("from") != "2" {
		t.Errorf("brought up to date, the form has %v", updated)
	}
	e.confirm(lineA, page, plantWith(t, slices.Concat(mine, theirs)...))
}

func TestEditorOverrulesOnlyWhatItHasShown(t *testing.T) {
	e := startEditing(t, plantWith(t))
	opened := e.get(t, lineA)
	e.publish(plantWith(t, "stand_in: 210", "stand_in: 230"))
	page := e.press(lineA, opened, "plan", "stand_in", "220")
	e.publish(plantWith(t, "stand_in: 210", "stand_in: 240"))
	for _, button := range []string{"overrule:2", "update", "yaml"} {
		page = e.press(lineA, page, button)
		page.wants(t, http.StatusOK, "nothing can be published yet: <code>sets[line-a].policies.stand_in</code>", "210 → 240", `value="overrule:3"`)
		page.lacks(t, "Publish generation")
	}
	forced := page.form(t, true)
	forced.Set("request", "r")
	forced.Set("based", "3")
	e.do(t, http.MethodPost, lineA, forced).wants(t, http.StatusConflict, "Nothing was published")
	page = e.press(lineA, page, "overrule:3")
	page.wants(t, http.StatusOK, "<del>240</del>")
	e.confirm(lineA, page, plantWith(t, "stand_in: 210", "stand_in: 220"))
}

func TestEditorAsksTwiceBeforeAnOutage(t *testing.T) {
	e := startEditing(t, plantWith(t))
	page := e.press(lineA, e.get(t, lineA), "plan", "primary", "m2")
	// The server dies between the plan and the post.
	e.outages = []*quoratev1.Outage{{Set: "line-a", Text: deadServer}}
	page = e.do(t, http.MethodPost, lineA, page.form(t, false))
	page.wants(t, http.StatusConflict, deadServer, `aria-label="m2 is the Primary" checked`)
	if len(e.generations) != 2 {
		t.Fatal("it was published without the box")
	}
	if posted := e.do(t, http.MethodPost, lineA, tick(t, page, page.form(t, false))); posted.code != http.StatusSeeOther || len(e.generations) != 3 {
		t.Errorf("with the box ticked: %d\n%s", posted.code, posted.body)
	}
}

func TestEditorAsYAML(t *testing.T) {
	e := startEditing(t, plantWith(t))
	page := e.press(lineA, e.get(t, lineA), "yaml", "stand_in", "220")
	text := page.form(t, true).Get("document")
	wrong := "\n" + strings.Replace(text, "mode: WARM", "mod: '"+strings.ReplaceAll(hostile, "'", "")+"</textarea>'", 1)
	page = e.press(lineA, page, "plan", "document", wrong)
	page.wants(t, http.StatusBadRequest, `<span class="error">sets[0].mod: unknown key`)
	if got := page.form(t, true).Get("document"); got != wrong {
		t.Errorf("the text comes back as\n%s", got)
	}
	// Browsers send lines with a carriage return.
	page = e.press(lineA, page, "plan", "document", strings.NewReplacer("/mnt/nas", "/mnt/new", "\n", "\r\n").Replace(text))
	e.confirm(lineA, page, plantWith(t, "stand_in: 210", "stand_in: 220", "/mnt/nas", "/mnt/new"))
}

func TestEditorWithAHundredSets(t *testing.T) {
	large := &quoratev1.Topology{}
	for i := range 100 {
		set := &quoratev1.RedundantSet{Id: fmt.Sprintf("%064d", i), Mode: "WARM", Policies: &quoratev1.RedundancyPolicies{MaxServers: 3}}
		for j, role := range []string{rolePrimary, roleBackup, roleBackup} {
			id := fmt.Sprintf("%064d", 3*i+j)
			set.Servers = append(set.Servers, &quoratev1.RedundantServer{
				Member: id, Role: role, ApplicationUri: "urn:t:" + id, EndpointUrl: "opc.tcp://" + id + ":1", HealthUrl: "https://" + id + "/healthz",
			})
		}
		large.Sets = append(large.Sets, set)
	}
	e := startEditing(t, large)
	want := proto.CloneOf(large)
	want.Sets[57].Mode = "HOT"
	path := "/ui/topology/set/" + want.Sets[57].Id
	e.confirm(path, e.press(path, e.get(t, path), "plan", "mode", "HOT"), want)

	page := e.get(t, asYAML)
	text := page.form(t, true).Get("document")
	if int64(len(text)) < e.config.Limits.MaxFormBytes {
		t.Errorf("%d bytes would fit any form", len(text))
	}
	e.confirm(asYAML, e.press(asYAML, page, "plan", "document", strings.Replace(text, "HOT", "WARM", 1)), large)
	e.press(asYAML, page, "plan", "document", strings.Repeat("x", int(e.config.Limits.MaxEditorBytes))).wants(t, http.StatusRequestEntityTooLarge)
}

func TestMerge(t *testing.T) {
	noB, coldB := []string{"  - {id: line-b", "#"}, []string{"HOT", "COLD"}
	twice := []string{"origins: [", "origins: [{id: nas}, "}
	for name, c := range map[string]struct {
		mine, theirs, want []string
		clashes            string
	}{
		"the same on both sides":        {coldB, coldB, coldB, ""},
		"removed beside a change":       {noB, []string{"WARM", "NONE"}, append([]string{"WARM", "NONE"}, noB...), ""},
		"they removed what I left":      {[]string{"WARM", "NONE"}, noB, append([]string{"WARM", "NONE"}, noB...), ""},
		"they removed what I changed":   {coldB, noB, coldB, "sets[line-b]"},
		"I removed what they changed":   {noB, coldB, noB, "sets[line-b]"},
		"a duration is one value":       {[]string{"90s", "90.5s"}, []string{"90s", "80s"}, []string{"90s", "90.5s"}, "sets[line-a].policies.failover_after"},
		"a list without names is too":   {[]string{"0.1:1", "0.1:2"}, []string{"0.1:1", "0.1:3"}, []string{"0.1:1", "0.1:2"}, "sets[line-a].sources[plc].urls"},
		"a name twice stays to be seen": {twice, []string{"/mnt/nas", "/mnt/new"}, twice, "origins"},
		"a zero that was given":         {[]string{"priority: 0, ", ""}, []string{"/mnt/nas", "/x"}, []string{"priority: 0, ", "", "/mnt/nas", "/x"}, ""},
	} {
		got, clashes := merge(plantWith(t), plantWith(t, c.mine...), plantWith(t, c.theirs...))
		if !proto.Equal(got, plantWith(t, c.want...)) || strings.Join(clashes, " ") != c.clashes {
			t.Errorf("%s: clashes %q, and %v", name, clashes, got)
		}
	}
}

// A policy that is added later needs its entry, or a word here that it is left to the YAML.
func TestFormHasEveryPolicy(t *testing.T) {
	fields := (&quoratev1.RedundancyPolicies{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		name := fields.Get(i).TextName()
		if name != "levels" && !slices.ContainsFunc(policySettings, func(s setting) bool { return s.Name == name }) {
			t.Errorf("the form lacks the policy %s", name)
		}
	}
	if maxSetServers != fsm.MaxServers {
		t.Errorf("the form allows %d servers, and the group %d", maxSetServers, fsm.MaxServers)
	}
}
