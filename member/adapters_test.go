package member

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"quorate/ncmp"
	"quorate/pki"
	"quorate/testkit"
)

// northbound is a client of NCMP's paths. In what it sends and expects, DMI stands for the URL of
// a plug-in and ' for ".
type northbound struct {
	t      *testing.T
	member *Member
	base   string
	dmi    *httptest.Server
	down   *atomic.Bool
}

func serveNCMP(t *testing.T, members int, set ...string) northbound {
	t.Helper()
	n := northbound{t: t, down: &atomic.Bool{}}
	n.dmi = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.down.Load() || !strings.HasSuffix(r.URL.Path, "/actuator/health") {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(n.dmi.Close)
	for _, s := range devSettings(t, members, set...) {
		n.member, n.base = run(t, s), "http://"+s.HTTP.Address
	}
	testkit.Eventually(t, "the group is ready", func() bool {
		state := n.member.node.Local().State
		return n.member.node.Ready() == nil && len(state.Members()) == members && !state.Unannounced()
	})
	return n
}

// ask posts a body, and without one gets.
func (n northbound) ask(path, body string) (int, string) {
	n.t.Helper()
	fill, method := strings.NewReplacer("DMI", n.dmi.URL, "'", `"`), http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(n.t.Context(), method, n.base+fill.Replace(path), strings.NewReader(fill.Replace(body)))
	if err != nil {
		n.t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		n.t.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	return response.StatusCode, strings.ReplaceAll(strings.TrimSpace(string(answer)), `"`, "'")
}

// want expects the whole answer of a success, and a part of any other.
func (n northbound) want(path, body string, code int, want string) {
	n.t.Helper()
	if got, answer := n.ask(path, body); got != code || code == http.StatusOK && answer != want || !strings.Contains(answer, want) {
		n.t.Errorf("%s %.200s: %d %.300s, want %d %.300s", path, body, got, answer, code, want)
	}
}

const (
	inventory  = "/ncmpInventory/v1/ch"
	ofPlugin   = inventory + "/cmHandles?dmi-plugin-identifier="
	reregister = "/v1/ch/reregistration"
	idSearches = "/ncmp/v1/ch/id-searches"
	untrusted  = `{'cmHandleQueryParameters':[{'conditionName':'cmHandleWithTrustLevel','conditionParameters':[{'trustLevel':'NONE'}]}]}`
	twoHandles = `{'dmiPlugin':'DMI','createdCmHandles':[{'cmHandle':'b/ü','trustLevel':'NONE'},
		{'cmHandle':'a','moduleSetTag':'t','cmHandleProperties':{'key':'k'},'publicCmHandleProperties':{'x':'1','y':'2'}}]}`
)

func manyHandles(n int) string { return many(n, "{'cmHandle':'h%04d'}") }

func many(n int, format string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(items, ",")
}

func TestNCMPPathByPath(t *testing.T) {
	n := serveNCMP(t, 1, "adapters.ncmp=true")
	n.want(idSearches, "{}", 200, "[]")
	n.want(inventory, twoHandles, 200, "")
	name := n.member.node.Local().State.Adapters()[0].GetName()
	n.want(ofPlugin+"DMI/", "", 200, "['a','b/ü']")
	n.want(ofPlugin+"DMI/other", "", 404, "dmi-plugin-identifier")
	n.want("/ncmp/v1/ch/a", "", 200, "{'cmHandle':'a','publicCmHandleProperties':[{'x':'1','y':'2'}],'trustLevel':'COMPLETE'}")
	n.want("/ncmp/v1/ch/c", "", 404, "'status':'404'")
	b := "{'cmHandle':'b/ü','publicCmHandleProperties':[{}],'trustLevel':'NONE'}"
	n.want("/ncmp/v1/ch/b%2F%C3%BC", "", 200, b)
	n.want("/ncmp/v1/ch/searches", untrusted, 200, "["+b+"]")
	n.want(idSearches, untrusted, 200, "['b/ü']")
	n.want(idSearches, strings.Replace(untrusted, "NONE", "LOW", 1), 400, "trustLevel")
	n.want(idSearches, "{'cmHandleQueryParameters':[{'conditionName':'hasAllModules'}]}", 400, "conditionName")
	n.want(idSearches, "{'cmHandleQueryParameters':[{'conditionName':'hasAllProperties','conditionParameters':[{'x':'1'}]}]}", 200, "['a']")
	for _, query := range []string{"cmHandle=a", "trustLevel=COMPLETE", "dmiPlugin=DMI&trustLevel=COMPLETE"} {
		n.want("/v1/ch/trustlevel?"+query, "", 200, "[{'adapter':'"+name+"','cmHandle':'a','trustLevel':'COMPLETE'}]")
	}
	n.want("/v1/ch/trustlevel?level=NONE", "", 400, "query")

	n.want(inventory, "{'dmiPlugin':'DMI','updatedCmHandles':[{'cmHandle':'b/ü'},{'cmHandle':'a','publicCmHandleProperties':{'x':null,'z':'3'}}]}", 200, "")
	n.want("/ncmp/v1/ch/searches", "{}", 200, "[{'cmHandle':'a','publicCmHandleProperties':[{'y':'2','z':'3'}],'trustLevel':'COMPLETE'},"+b+"]")
	if d, _ := n.member.node.Local().State.Device("a"); d.GetPrivateProperties()["key"] != "k" {
		t.Errorf("an update lost private properties: %v", d)
	}
	n.want(reregister, "{'dmiPlugin':'DMI','createdCmHandles':[{'cmHandle':'b/ü'},"+manyHandles(2100)+"]}", 200, "")
	n.want(idSearches, untrusted, 200, "['a']")
	n.want(ofPlugin+name, "", 200, "['a','b/ü',"+many(2100, "'h%04d'")+"]")
	n.want(inventory, "{'dmiPlugin':'DMI','removedCmHandles':['a',"+many(2100, "'h%04d'")+"]}", 200, "")
	n.want(idSearches, "{}", 200, "['b/ü']")
	n.want(reregister, "{'dmiPlugin':'DMI','createdCmHandles':[]}", 200, "")
	n.want(idSearches, untrusted, 200, "['b/ü']")
}

func TestNCMPChecksARequestWhole(t *testing.T) {
	n := serveNCMP(t, 1, "adapters.ncmp=true", "adapters.allowedUrls=127.0.0.1")
	n.want(inventory, twoHandles, 200, "")
	// The fault is in what would be the second call, for a plug-in that is new.
	begin := "{'dmiPlugin':'DMI/new','createdCmHandles':[" + manyHandles(1000)
	n.want(inventory, begin+`,{'cmHandle':'x\n'}]}`, 400, "createdCmHandles[1000].cmHandle")
	n.want(inventory, begin+",{'cmHandle':'x','trustLevel':'HIGH'}]}", 400, "createdCmHandles[1000].trustLevel")
	n.want(inventory, begin+",{'cmHandle':'x','cmHandleProperties':{'p':'"+strings.Repeat("v", 512)+"'}}]}", 400, "513 bytes")
	n.want(inventory, begin+",{'cmHandle':'h0000'}]}", 400, "twice")
	n.want(inventory, begin+",{'cmHandle':'a'}]}", 409, "remove it there first")
	n.want(inventory, begin+"],'updatedCmHandles':[{'cmHandle':'x'}]}", 404, "updatedCmHandles[0]")
	n.want(inventory, begin+"],'removedCmHandles':['x']}", 404, "removedCmHandles[0]")
	n.want(inventory, begin+"],'removed':[]}", 400, "unknown field")
	n.want(inventory, begin+"]}{}", 400, "follows")
	n.want(inventory, begin+strings.Repeat(" ", 4<<20), 413, "several requests")
	n.want(inventory, "{}", 400, "dmiPlugin")
	n.want(inventory, "{'dmiPlugin':'nobody'}", 400, "dmiPlugin")
	n.want(inventory, strings.Replace("{'dmiPlugin':'"+n.dmi.URL+"'}", "127.0.0.1", "localhost", 1), 400, "adapters.allowedUrls")
	n.want(reregister, "{'dmiPlugin':'DMI'}", 400, "createdCmHandles")
	n.want(idSearches, "{}", 200, "['a','b/ü']")
	if all := n.member.node.Local().State.Adapters(); len(all) != 1 {
		t.Errorf("the adapters are %v", all)
	}
}

func TestNCMPActsAsItsCaller(t *testing.T) {
	n := serveNCMP(t, 1)
	n.want(idSearches, "{}", 404, "") // It is off unless asked for.
	as := func(who pki.Identity) northbound {
		mux := http.NewServeMux()
		for pattern, serve := range ncmp.Routes(func(who pki.Identity, address string) (grpc.ClientConnInterface, error) {
			return n.member.rpc.InProcess(who, address)
		}) {
			mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { serve(w, r, who) })
		}
		server, other := httptest.NewServer(mux), n
		t.Cleanup(server.Close)
		other.base = server.URL
		return other
	}
	viewer := as(pki.Identity{Name: "vera", Role: pki.RoleViewer})
	viewer.want(inventory, twoHandles, 403, "")
	as(pki.Identity{Name: "olga", Role: pki.RoleOperator}).want(inventory, twoHandles, 200, "")
	viewer.want(inventory, "{'dmiPlugin':'DMI','removedCmHandles':['a']}", 403, "")
	adapter := as(pki.Identity{Name: n.member.node.Local().State.Adapters()[0].GetName(), Adapter: true})
	adapter.want(inventory, "{'dmiPlugin':'DMI','createdCmHandles':[{'cmHandle':'c'}],'removedCmHandles':['a']}", 200, "")
	adapter.want(inventory, "{'dmiPlugin':'DMI/other'}", 403, "alone")
	adapter.want(idSearches, "{}", 403, "")
	viewer.want(idSearches, "{}", 200, "['b/ü','c']")
}

func TestNCMPPluginFailsAndReturns(t *testing.T) {
	n := serveNCMP(t, 3, "adapters.ncmp=true", "adapters.checkInterval=100ms")
	n.want(inventory, twoHandles, 200, "")
	for _, want := range []string{"['a','b/ü']", "['b/ü']"} {
		n.down.Store(!n.down.Load())
		testkit.Eventually(t, want+" are untrusted", func() bool {
			_, answer := n.ask(idSearches, untrusted)
			return answer == want
		})
	}
}

func TestAdapterSettingsAreChecked(t *testing.T) {
	_, err := LoadSettings("", nil, []string{"adapters.checkInterval=1ms", "adapters.allowedUrls=http://a.test"})
	for _, want := range []string{"adapters.checkInterval: must be", "adapters.allowedUrls: entry 1"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	for _, dev := range []bool{false, true} {
		if allowed, _ := (&Settings{Dev: dev}).allowedURLs(); (allowed.Check("http://localhost/") == nil) != dev {
			t.Errorf("loopback must be allowed by default in dev alone; dev is %t", dev)
		}
	}
}
