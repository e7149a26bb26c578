package browser

import (
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"quorate/devgroup"
	"quorate/pki"
	"quorate/testkit"
)

// as runs the command line as a person.
func (g *guarded) as(person string, args ...string) (string, error) {
	binary, err := devgroup.Built()
	if err != nil {
		return "", err
	}
	files := filepath.Join(g.authority, "people", person)
	cmd := exec.CommandContext(g.t.Context(), binary, args...)
	cmd.Env = append(cmd.Environ(), "QUORATE_ADDR="+g.grpc, "QUORATE_CACERT="+filepath.Join(g.authority, pki.AuthorityFile),
		"QUORATE_CERT="+files+".pem", "QUORATE_KEY="+files+".key")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// declares has a person publish a set of two servers, as soon as the group takes it.
func (g *guarded) declares(person string, roles ...string) {
	g.t.Helper()
	document := "sets:\n- id: line-a\n  mode: WARM\n  servers:\n"
	for i, role := range roles {
		ports := g.base + i*portsOfMember
		document += fmt.Sprintf("  - {member: m%d, role: %s, applicationUri: 'urn:quorate:plant.example:m%[1]d', endpointUrl: 'opc.tcp://127.0.0.1:%[3]d', healthUrl: 'https://127.0.0.1:%[4]d/healthz'}\n",
			i+1, role, ports+3, ports+2)
	}
	file := filepath.Join(g.t.TempDir(), "topology.yaml")
	if err := os.WriteFile(file, []byte(document), 0o600); err != nil {
		g.t.Fatal(err)
	}
	g.does(person, "topology", "publish", "-f", file)
}

// does has a person make a change, as soon as the group takes it.
func (g *guarded) does(person string, args ...string) {
	g.t.Helper()
	var out string
	if !testkit.Within(stepLimit, func() bool {
		var err error
		out, err = g.as(person, args...)
		return err == nil
	}) {
		g.t.Fatalf("%s: quorate %s: %s", person, strings.Join(args, " "), out)
	}
}

// shownTo returns an address at which a browser gets the page with the certificate of a role, which chromium would take from its user alone.
func (g *guarded) shownTo(role pki.Role) string {
	target, err := url.Parse(g.url)
	if err != nil {
		g.t.Fatal(err)
	}
	between := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }, Transport: g.client(role).Transport, FlushInterval: -1,
	})
	g.t.Cleanup(func() {
		between.CloseClientConnections()
		between.Close()
	})
	return between.URL
}

func TestTaskWhoChangedWhat(t *testing.T) {
	chromium(t)
	g := startGuarded(t, 2)
	g.declares("otto", "Backup", "Primary")
	g.declares("anna", "Primary", "Backup")
	g.does("otto", "maintenance", "on", "m2", "--reason", "new fan")
	page := g.shownTo(pki.RoleViewer)
	const rows = `[...document.querySelectorAll(".timeline .what")].map((e) => e.innerText.split("\n")[0]).join("; ")`

	atBothSizes(t, func(t *testing.T, b *tab) {
		if _, err := chromedp.Call(b.ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Pacific/Auckland"}); err != nil {
			t.Fatal(err)
		}
		b.open(page + "/ui/")
		b.click(`nav a[href="/ui/timeline"]`)
		b.until(`location.pathname === "/ui/timeline" && document.readyState === "complete"`)
		b.click("#people")
		b.until(rows + ` === "in maintenance, by otto; Primary m2 → m1, by anna; set line-a added, and 2 more changes, by otto"`)
		b.tookAtMost(2)
		b.shows("Complete since the group began")
		b.fits()

		// A time is of the browser's zone.
		b.until(`document.readyState === "complete"`)
		b.click(".narrow-down summary")
		b.do(chromedp.SendKeys(chromedp.CSS("#f-by"), "anna"), chromedp.SendKeys(chromedp.CSS("#f-since"), "yesterday 22:00"))
		b.click(`.filter button[type="submit"]`)
		b.until(rows + ` === "Primary m2 → m1, by anna"`)
		b.shows("22:00 (Pacific/Auckland)")
		b.quiet()
	})

	out, err := g.as("vera", "events", "--people", "--since", "8h")
	if err != nil || !strings.Contains(out, "Primary m2 → m1, by anna") || !strings.Contains(out, "in maintenance, by otto (new fan)") {
		t.Errorf("quorate events: %v\n%s", err, out)
	}
}
