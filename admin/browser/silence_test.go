package browser

import (
	"fmt"
	"regexp"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
)

// lineRow is a function for the page: the row of pixels that has most of a line's colour at one end of the chart, -1 if none
// has more than a symbol's worth.
const lineRow = `((line, left) => {
	const canvas = document.querySelector("#levels-chart canvas"), plot = document.querySelector("#levels-chart .u-over");
	if (!plot?.offsetWidth) return -1;
	const scale = canvas.width / canvas.offsetWidth, width = 40 * scale;
	const pixels = canvas.getContext("2d").getImageData((plot.offsetLeft + (left ? 0 : plot.offsetWidth - 40)) * scale, 0, width, canvas.height).data;
	const hex = getComputedStyle(document.documentElement).getPropertyValue("--line-" + line).trim();
	const rgb = [1, 3, 5].map((i) => parseInt(hex.slice(i, i + 2), 16)), rows = new Array(canvas.height).fill(0);
	for (let i = 0; i < pixels.length; i += 4) {
		if (pixels[i + 3] > 200 && rgb.every((c, j) => Math.abs(pixels[i + j] - c) < 10)) rows[Math.floor(i / 4 / width)]++;
	}
	return Math.max(...rows) > 14 * scale ? rows.indexOf(Math.max(...rows)) : -1;
})`

// untilLines waits until the lines of m1 and m2 reach the right end of the chart, or don't.
func (b *tab) untilLines(m1, m2 bool) {
	b.t.Helper()
	b.until(fmt.Sprintf(`((row) => row(1) >= 0 === %t && row(2) >= 0 === %t)(%s)`, m1, m2, lineRow))
}

func (b *tab) untilHistory(pattern string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`new RegExp(%q).test(document.getElementById("history").innerText)`, pattern))
}

func TestSilenceHasEntriesAndGaps(t *testing.T) {
	p := startPlant(t)
	b := newTab(startBrowser(t), t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	b.look(1280, "light")
	b.open(p.url("m3", "/ui/redundancy/line-a"))
	b.untilLines(true, true)
	// A line that is long enough to be seen before its gap.
	b.until(`Date.now() / 1000 - JSON.parse(document.getElementById("levels-data").dataset.levels).servers[1].points.at(-1)[0] > 3`)

	must(p.Kill(p.ctx, "m2"))
	b.untilHistory(`m2\s+stopped answering`)
	b.untilLines(true, false)
	// What was before the gap is drawn up to it.
	b.until(lineRow + `(2, true) >= 0`)
	must(p.Restart("m2"))
	b.untilHistory(`m2\s+back after \d+ s`)
	b.untilLines(true, true)

	// Nothing can be recorded without a quorum. The gap is there all the same, and stays.
	must(p.Kill(p.ctx, "m1"))
	must(p.Kill(p.ctx, "m2"))
	b.untilLines(false, false)
	b.until(`JSON.parse(document.getElementById("levels-data").dataset.levels).gaps.some((g) => !g.server && Date.now() / 1000 - g.since > 6)`)
	must(p.Restart("m1"))
	must(p.Restart("m2"))
	b.untilHistory(`quorum is back after \d+ s without one`)
	b.untilLines(true, true)

	history, code := p.command("level", "history", "m2", "--since", "1h")
	if code != 0 || !regexp.MustCompile(`(?s)quorum is back after .*no quorum.* m2 [- ]+back after \d+ s\n.* m2 [- ]+stopped answering\n`).MatchString(history) {
		t.Errorf("quorate level history says:\n%s", history)
	}

	// Two lines at the level 0 are both seen, the one above the other.
	for _, server := range []string{"m1", "m2"} {
		_, err := quoratev1.NewMaintenanceServiceClient(p.conns["m3"]).SetMaintenance(p.ctx, &quoratev1.SetMaintenanceRequest{RequestId: server, Server: server, Active: true})
		must(err)
	}
	b.until(`((row) => row(1) > 150 && row(2) - row(1) >= 3 && row(2) - row(1) < 10)(` + lineRow + `)`)

	b.look(360, "dark")
	b.click("#range-10m")
	b.until(`document.querySelector(".ranges [aria-current]")?.textContent === "10 min"`)
	b.shows("Nothing was recorded before")
	b.untilLines(true, true)
	b.fits()
	b.open(p.url("m3", "/ui/timeline?set=line-a"))
	b.shows("stopped answering")
	b.shows("quorum is back")
}
