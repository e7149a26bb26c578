package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	quoratev1 "quorate/proto/quorate/v1"
)

// enter replaces what a field has, by keyboard.
func (b *tab) enter(id, text string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`(() => { const e = document.getElementById(%q); e.focus(); e.select(); return document.readyState === "complete"; })()`, id))
	b.press(text)
}

// publishDraft publishes what the editor has planned, once the plan has a text.
func (b *tab) publishDraft(planned string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`document.readyState === "complete" && document.querySelector("#plan:not([inert])").innerText.includes(%q)`, planned))
	b.fits()
	b.click("#plan [data-ask]")
	b.click("#ask button[type=submit]")
	b.shows("is published")
}

// must runs a command that has to succeed.
func (p *plant) must(args ...string) string {
	p.t.Helper()
	out, code := p.command(args...)
	if code != 0 {
		p.t.Fatalf("quorate %s ends with %d:\n%s", strings.Join(args, " "), code, out)
	}
	return out
}

func (p *plant) generation() *quoratev1.Generation {
	p.t.Helper()
	answer, err := quoratev1.NewTopologyServiceClient(p.conns["m1"]).GetTopology(p.ctx, &quoratev1.GetTopologyRequest{})
	if err != nil {
		p.t.Fatal(err)
	}
	return answer.GetGeneration()
}

func TestTaskAddAThirdServer(t *testing.T) {
	plant := startPlant(t)
	atBothSizes(t, func(t *testing.T, b *tab) {
		p := plant.in(t)
		before := p.generation().GetNumber()
		b.open(p.url("m1", "/ui/redundancy/line-a"))
		b.click("#edit")
		b.click("#add-server")
		b.shows("The same as a command")
		command := eval[string](b, `document.getElementById("command").textContent`)
		beside := eval[bool](b, `document.getElementById("plan").offsetLeft > document.getElementById("editor").offsetLeft`)
		if wide := eval[bool](b, "innerWidth > 1000"); beside != wide {
			t.Errorf("the plan is beside the form: %v, and the window is wide: %v", beside, wide)
		}
		b.publishDraft("servers[m3].role")
		b.tookAtMost(4)
		// With a wrong ApplicationUri it would be at 2.
		b.untilLevel("m3", "100")
		b.quiet()
		byPage := p.generation().GetDigest()

		// The one command that the page has shown does the same.
		if want := fmt.Sprint("quorate topology add-server line-a m3 --expect ", before); command != want {
			t.Fatalf("the page shows %q, want %q", command, want)
		}
		p.must("topology", "rollback", fmt.Sprint(before), "--yes")
		p.must(strings.Fields(command)[1:5]...)
		if byCommand := p.generation().GetDigest(); byCommand != byPage {
			t.Errorf("the command made topology %s, and the page %s", byCommand, byPage)
		}
		p.must("topology", "rollback", fmt.Sprint(before), "--yes")
		b.until(`!document.getElementById("server-m3")`)
	})
}

// TestEditorInUse has the real group judge what is typed.
func TestEditorInUse(t *testing.T) {
	p := startPlant(t)
	b := newTab(startBrowser(t), t)
	b.look(1280, "light")
	says := func(id, text string) {
		t.Helper()
		b.until(fmt.Sprintf(`document.getElementById(%q).ariaInvalid === "true" && document.getElementById(%q).innerText.includes(%q)`, id, id+"-says", text))
	}
	b.open(p.url("m1", "/ui/topology/set/line-a"))
	b.click("#add-server")
	b.shows("servers[m3].role")

	// What is wrong is said while one types, and the typing goes on.
	b.enter("max_servers", "2")
	says("max_servers", "raise max_servers")
	if !strings.HasPrefix(b.focus(), "INPUT#max_servers") || eval[bool](b, `!!document.querySelector("#plan form")`) {
		t.Errorf("the focus is on %s, or a wrong draft can be published:\n%s", b.focus(), b.text())
	}
	b.enter("max_servers", "4")
	b.enter("stand_in", "7")
	says("stand_in", "200 to 254")
	b.enter("stand_in", "210")
	b.until(`document.querySelector("#plan:not([inert]) form") && !document.querySelector("[aria-invalid]")`)
	// Return plans, and presses no "Remove".
	b.press(kb.Enter)
	b.until(`document.activeElement.id === "plan" && document.querySelectorAll("#editor fieldset").length === 3 && document.readyState === "complete"`)

	// Somebody else swaps the roles.
	file := filepath.Join(t.TempDir(), "topology.yaml")
	save := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	save(strings.NewReplacer("Primary", "Backup", "Backup", "Primary").Replace(p.must("topology", "get", "--document")))
	p.must("topology", "publish", "-f", file)
	b.click("#plan [data-ask]")
	b.click("#ask button[type=submit]")
	b.shows("Generation 2 was published meanwhile")
	b.click("#as-yaml")
	b.until(`document.getElementById("document")?.value.includes("stand_in: 210")`)
	b.until(`document.readyState === "complete"`)
	save(eval[string](b, `document.getElementById("file").textContent`))
	planned := p.must("topology", "plan", "-f", file, "--expect", "2")
	b.publishDraft("policies.stand_in")
	published := p.generation()
	var roles []string
	for _, server := range published.GetTopology().GetSets()[0].GetServers() {
		roles = append(roles, server.GetRole())
	}
	if !slices.Equal(roles, []string{"Backup", "Primary", "Backup"}) || !strings.Contains(planned, published.GetDigest()[:12]) {
		t.Errorf("published %v\nand the file of the command plans\n%s", published, planned)
	}

	// With the last set gone, one is made from nothing.
	b.click("#remove-line-a")
	b.shows("set line-a is removed: clients will have no Healthy server")
	b.click("#outage")
	b.click(".confirmation button.danger")
	b.shows("There is no set yet")
	b.look(360, "light")
	b.click("#add-set")
	long := strings.Repeat("w", 64)
	b.enter("id", long)
	b.do(chromedp.SetValue(chromedp.CSS("#member"), "m2"))
	b.click("#add-server")
	b.publishDraft("sets[" + long + "].servers[m2].role")
	b.untilLevel("m2", "255")
	for _, path := range []string{"/ui/topology", "/ui/topology/set/" + long, "/ui/topology/set/" + long + "/remove", "/ui/topology/yaml"} {
		b.open(p.url("m1", path))
		b.fits()
	}
}
