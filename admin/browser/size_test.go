package browser

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"quorate/devgroup"
)

// TestALargePlant uses one plant and one browser for all, since filling the plant is what takes time.
func TestALargePlant(t *testing.T) {
	p := startLargePlant(t)
	browser := startBrowser(t)
	for _, part := range []struct {
		name string
		do   func(*plant, *tab)
	}{
		{"every page", everyPage}, {"trouble first", troubleFirst}, {"symbols", symbolsDiffer}, {"copy command", copyCommand}, {"bulk abort", bulkAbort},
	} {
		t.Run(part.name, func(t *testing.T) {
			b := newTab(browser, t)
			b.look(360, "light")
			part.do(p.in(t), b)
		})
	}
}

// widths are a phone's, both sides of each width at which the layout changes, and some between.
var widths = []int64{360, 500, 736, 737, 900, 1024, 1025, 1280}

// sticksOut names what reaches beyond the window, if the page or an open dialog scrolls sideways.
const sticksOut = `(() => {
	for (const details of document.querySelectorAll("details")) details.open = true;
	const box = [document.documentElement, ...document.querySelectorAll("dialog[open]")].find((e) => e.scrollWidth > e.clientWidth);
	if (!box) return "";
	const out = [...box.querySelectorAll("*")].filter((e) => !e.closest(".scroll *") && e.getBoundingClientRect().right > box.clientWidth + box.getBoundingClientRect().left);
	return (box.scrollWidth - box.clientWidth) + " px: " + (out[0] ?? box).outerHTML.slice(0, 200);
})()`

// sharedNames lists the links and buttons that a screen reader can't tell from another one that does something else.
const sharedNames = `(() => {
	const seen = new Map(), shared = new Set();
	const within = document.querySelector("dialog[open]") ?? document;
	[...within.querySelectorAll("a[href], button:enabled, input[type=checkbox]")].filter((e) => e.checkVisibility() && !e.ariaHidden).forEach((e, i) => {
		const name = (e.ariaLabel || e.labels?.[0]?.textContent || e.textContent).replace(/\s+/g, " ").trim();
		const does = e.href ?? e.getAttribute("popovertarget") ?? i;
		if (!name) shared.add("no name: " + e.outerHTML.slice(0, 200));
		else if ((seen.get(name) ?? does) !== does) shared.add(name);
		seen.set(name, does);
	});
	return [...shared];
})()`

// fitsEverywhere fails if what is shown scrolls sideways at any of the widths, or has links or buttons without names of their own.
func (b *tab) fitsEverywhere(what string) {
	b.t.Helper()
	for _, width := range widths {
		b.do(chromedp.EmulateViewport(width, 900))
		// A chart follows its window a moment later.
		b.until(`[...document.querySelectorAll(".chart .uplot")].every((e) => e.offsetWidth <= e.parentElement.clientWidth)`)
		if out := eval[string](b, sticksOut); out != "" {
			b.t.Errorf("%s at %d px scrolls sideways by %s", what, width, out)
			break
		}
	}
	if shared := eval[[]string](b, sharedNames); len(shared) > 0 {
		b.t.Errorf("%s has links or buttons that can't be told apart: %q", what, shared[:min(len(shared), 5)])
	}
}

// ownName is what the plant has named, as opposed to the page.
var ownName = regexp.MustCompile(`[a-z]+w{20,}\d{4}|\bm\d\b`)

// everyPage follows the navigation and one link of each kind: of each path, and of each parameter that the path has not had yet.
func everyPage(p *plant, b *tab) {
	queue, seen := []string{p.url("m1", "/ui/")}, map[string]bool{"/ui/": true}
	for i := 0; i < len(queue); i++ {
		what := ownName.ReplaceAllString(strings.TrimPrefix(queue[i], p.url("m1", "")), "NAME")
		b.open(queue[i])
		b.fitsEverywhere(what)
		if failed := eval[string](b, `document.querySelector("main > .page-error, .part > .page-error")?.innerText ?? ""`); failed != "" {
			b.t.Errorf("%s: %s", what, failed)
		}
		if strings.Contains(b.text(), "could not be rendered") {
			b.t.Errorf("%s is not whole", what)
		}
		for _, link := range eval[[]string](b, `[...document.links].filter((a) => a.href.startsWith(location.origin + "/ui/")).map((a) => a.href.split("#")[0])`) {
			u, err := url.Parse(link)
			if err != nil {
				b.t.Fatal(err)
			}
			path := ownName.ReplaceAllString(u.Path, "NAME")
			kinds := []string{path}
			for name := range u.Query() {
				kinds = append(kinds, path+"?"+name)
			}
			if slices.ContainsFunc(kinds, func(kind string) bool { return !seen[kind] }) {
				queue = append(queue, link)
			}
			for _, kind := range kinds {
				seen[kind] = true
			}
		}
	}
	b.t.Logf("%d pages", len(queue))
	for _, kind := range []string{"/ui/topology", "/ui/alarms", "/ui/words", "/ui/redundancy/NAME/maintenance", "/ui/partitions/abort", "/ui/partitions/id/NAME/begin"} {
		if !seen[kind] {
			b.t.Errorf("no link led to %s", kind)
		}
	}
	b.open(p.url("m1", "/ui/partitions"))
	b.click("#complete-" + long("tank", largeMigrations))
	b.until(`document.getElementById("dialog").open`)
	b.fitsEverywhere("a dialog")
}

// rows are the ids of the rows of a table.
func (b *tab) rows(table string) []string {
	b.t.Helper()
	return eval[[]string](b, fmt.Sprintf(`[...document.querySelectorAll("%s tbody tr")].map((row) => row.id.replace(/^[a-z]+-/, ""))`, table))
}

func troubleFirst(p *plant, b *tab) {
	const firstScreenBytes = 64 << 10
	b.open(p.url("m1", "/ui/"))
	if size := eval[int](b, `performance.getEntriesByType("navigation")[0].decodedBodySize`); size == 0 || size > firstScreenBytes {
		b.t.Errorf("the first page has %d bytes, and may have %d", size, firstScreenBytes)
	}
	b.shows("100 sets, ")
	if rows := b.rows(".sets"); len(rows) == 0 || slices.Contains(rows, long("set", 0)) {
		b.t.Errorf("the one set that is served stands before those that are down: %v", rows)
	}
	b.do(chromedp.SendKeys(chromedp.CSS("#find-sets"), "M2"))
	b.click("#search-sets")
	b.shows("Found 1 of 100 sets")
	b.until(`document.querySelector(".sets").innerText.includes("Clients should use m1")`)

	b.open(p.url("m1", "/ui/partitions"))
	if top := eval[float64](b, `document.querySelector("h1").getBoundingClientRect().top / innerHeight`); top > 1 {
		b.t.Errorf("the troubles push the page down by %.1f screens", top)
	}
	if rows := b.rows(".migrations"); len(rows) < 2 || rows[0] != long("tank", largeMigrations) || rows[1] != long("tank", largeMigrations-1) {
		b.t.Errorf("those in cutover are not first: %v", rows)
	}
}

// symbolsDiffer compares the shapes of the legend, without their colours.
func symbolsDiffer(p *plant, b *tab) {
	b.open(p.url("m1", "/ui/redundancy/"+long("set", 0)))
	shapes := eval[[]string](b, `[...document.querySelectorAll(".symbols .level")].map((e) => {
		const s = getComputedStyle(e, "::before");
		return [s.clipPath, s.borderRadius, s.backgroundColor === "rgba(0, 0, 0, 0)"].join();
	})`)
	if slices.Sort(shapes); len(slices.Compact(shapes)) != 6 {
		b.t.Errorf("Healthy, standby, degraded, no data, maintenance and no answer have these shapes: %q", shapes)
	}
}

// copyCommand begins a migration on the page, and pastes what that shows into a shell.
func copyCommand(p *plant, b *tab) {
	copied := b.t.TempDir() + "/it's copied"
	b.open(p.url("m1", "/ui/partitions/id/"+long("tank", 0)+"/begin"))
	b.do(chromedp.SendKeys(chromedp.CSS("#to"), long("rack", 2)),
		chromedp.SendKeys(chromedp.CSS("#copy"), `sh -c 'echo "$QUORATE_TO" > "$0"' "`+copied+`"`))
	b.click(".draft button")
	b.shows("quorate partition migrate")
	b.fitsEverywhere("a draft")
	b.click("[data-ask]")
	b.click("#ask button[type=submit]")
	b.shows("Nothing copies yet")
	b.fitsEverywhere("a migration with its command")
	if _, err := os.Stat(copied); err == nil {
		b.t.Fatal("the page ran the command")
	}
	binary, err := devgroup.Built()
	if err != nil {
		b.t.Fatal(err)
	}
	shell := exec.CommandContext(p.ctx, "sh", "-c", `quorate() { "$BINARY" "$@"; }; `+eval[string](b, `document.getElementById("resume-command").textContent`))
	shell.Env = append(shell.Environ(), "BINARY="+binary, "QUORATE_ADDR="+p.Members[0].GRPC)
	if out, err := shell.CombinedOutput(); err != nil {
		b.t.Fatalf("%v\n%s", err, out)
	}
	if to, err := os.ReadFile(copied); err != nil || string(to) != long("rack", 2)+"\n" {
		b.t.Errorf("the copy command wrote %q: %v", to, err)
	}
	b.shows("Reverse to")
	b.fitsEverywhere("a partition that has moved")
}

func bulkAbort(p *plant, b *tab) {
	const confirm = ".confirmation button[type=submit]"
	b.open(p.url("m1", "/ui/partitions"))
	picked := b.rows(".migrations")[2:4]
	b.click("#pick-" + picked[0])
	b.click("#pick-" + picked[1])
	// The list moves under the selection.
	p.must("partition", "abort", long("tank", largeMigrations))
	b.until(`document.getElementById("migrations-found").innerText.startsWith("999")`)
	b.click("#abort-picked")
	b.shows("quorate partition abort " + strings.Join(picked, " "))
	b.click(confirm)
	b.shows("Aborted 2 migrations")

	b.do(chromedp.SetValue(chromedp.CSS("#m-phase"), "draining"))
	b.click("#m-search")
	b.shows("996 found")
	late := b.rows(".migrations")[0]
	b.click("#abort-found")
	b.shows("Abort 996 migrations")
	p.must("partition", "cutover", late)
	b.click(confirm)
	b.shows("Aborted 995 of 996 migrations. Left alone, since they moved on after they were listed: " + late)

	if out := p.must("partition", "abort", "--all", "--yes"); !strings.Contains(out, late) || !strings.Contains(out, "aborted 2 of 2") {
		b.t.Errorf("the two in cutover were to be left:\n%s", out)
	}
}
