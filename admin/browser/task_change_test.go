package browser

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"quorate/testkit"
)

const noHealthyServer = ": clients will have no Healthy server"

// says runs a command, and fails unless it ends with that code and prints that text.
func (p *plant) says(code int, text string, args ...string) {
	p.t.Helper()
	if out, got := p.command(args...); got != code || !strings.Contains(out, text) {
		p.t.Fatalf("quorate %s: exit code %d, want %d and %q:\n%s", strings.Join(args, " "), got, code, text, out)
	}
}

// settled waits until the roll-out is done and no server would be in the way of a swap.
func (p *plant) settled() {
	p.t.Helper()
	p.says(0, "done", "apply", "status", "--watch")
	testkit.Eventually(p.t, "both servers are Authoritative", func() bool {
		out, _ := p.command("member", "list")
		return strings.Count(out, "Authoritative") == 2
	})
}

// saysFirst fails unless a confirmation begins with that outage, in sight without scrolling.
func (b *tab) saysFirst(text string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`document.querySelector(".confirmation > :is(h1, h2) + .outage strong")?.textContent === %q`, text))
	if !eval[bool](b, `document.querySelector(".outage strong").getBoundingClientRect().bottom < innerHeight`) {
		b.t.Errorf("%q is out of sight", text)
	}
	b.fits()
}

// clickThrough clicks on what leads to another page, and waits until that is there, and live if it can be.
func (b *tab) clickThrough(selector string) {
	b.t.Helper()
	eval[bool](b, "window.left = true")
	b.click(selector)
	b.until(`!window.left && document.readyState === "complete" && (window.htmx === undefined || (document.getElementById("live")?.dataset.state ?? "on") === "on")`)
}

// confirm publishes a draft, which asks once more.
func (b *tab) confirm() {
	b.t.Helper()
	b.click("[data-ask]")
	b.clickThrough("#ask button[type=submit]")
}

// toSet goes from the overview to the set.
func (b *tab) toSet(p *plant) {
	b.t.Helper()
	b.open(p.url("m3", "/ui/"))
	b.clickThrough(`main a[href="/ui/redundancy/line-a"]`)
}

func TestTaskSafeSwap(t *testing.T) {
	group := startPlant(t)
	atBothSizes(t, func(t *testing.T, b *tab) {
		p := group.in(t)
		p.settled()
		b.toSet(p)
		b.clickThrough("#swap")
		b.shows("quorate topology swap line-a --to m2")
		b.confirm()
		b.untilLevel("m2", "255")
		b.tookAtMost(4)
		p.settled()
		p.says(0, "m1 is the Primary of line-a", "topology", "swap", "line-a")
		p.settled()

		// The Backup dies while its plan is on the screen.
		const dead = "m2 does not answer" + noHealthyServer
		b.open(p.url("m3", "/ui/redundancy/line-a/swap"))
		if err := p.Kill(p.ctx, "m2"); err != nil {
			t.Fatal(err)
		}
		p.says(3, dead, "topology", "swap", "line-a")
		b.confirm()
		b.shows("Refused: nothing was changed")
		b.shows(dead)
		b.clicks = nil

		// It is dead before.
		b.toSet(p)
		b.clickThrough("#swap")
		b.saysFirst(dead)
		b.clickThrough(".confirmation button.danger")
		b.shows("Refused: nothing was changed")
		b.tookAtMost(4)
		p.says(3, "m1 is the Primary of line-a already", "topology", "swap", "line-a", "--to", "m1")

		// Who insists gets it, also without JavaScript.
		b.scripts(false)
		b.do(chromedp.Navigate(p.url("m3", "/ui/redundancy/line-a/swap")))
		b.clickThrough(".confirmation button.danger")
		b.shows("Refused: nothing was changed")
		b.click("#outage")
		b.clickThrough(".confirmation button.danger")
		b.shows("is published.")
		b.scripts(true)

		// The roll-out says for whom it waits, and the way back is no rollback.
		b.open(p.url("m3", "/ui/redundancy/line-a"))
		b.until(`document.querySelector("#rollout-waits time") && document.querySelector("#rollout-waits").innerText.includes("waits for m2")`)
		b.fits()
		p.says(0, "waits for m2 since", "apply", "status")
		b.clickThrough("#rollout-waits a[href$='swap?to=m1']")
		b.confirm()
		b.untilLevel("m1", "230")
		if err := p.Restart("m2"); err != nil {
			t.Fatal(err)
		}
		b.untilLevel("m1", "255")
	})
}

// scripts lets pages run their scripts, or not. Those of the test run in any case.
func (b *tab) scripts(run bool) {
	b.t.Helper()
	if _, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: !run}); err != nil {
		b.t.Fatal(err)
	}
}

func TestTaskMaintenance(t *testing.T) {
	group := startPlant(t)
	atBothSizes(t, func(t *testing.T, b *tab) {
		p := group.in(t)
		p.settled()
		const outage = "m1 goes into maintenance" + noHealthyServer

		// Of the Primary: the page leads over the swap, after which nothing is in the way.
		b.toSet(p)
		b.click("#maintenance-m1")
		b.saysFirst(outage)
		b.clickThrough("#instead-line-a")
		b.confirm()
		b.untilLevel("m2", "255")
		p.settled()
		b.clicks = nil
		b.click("#maintenance-m1")
		b.until(`document.getElementById("dialog").open && !document.querySelector(".outage")`)
		b.do(chromedp.SendKeys(chromedp.CSS("#reason"), "new disk"))
		b.clickThrough("#dialog button[type=submit]")
		b.shows("m1 is in maintenance.")
		b.untilLevel("m1", "0")
		b.untilLevel("m2", "255")
		b.tookAtMost(2)
		p.says(3, "m1 is in maintenance"+noHealthyServer, "topology", "swap", "line-a")
		b.click("#maintenance-m1")
		b.clickThrough("#dialog button[type=submit]")
		b.untilLevel("m1", "100")
		b.tookAtMost(2)

		// The same for m2 by two commands.
		p.settled()
		p.says(0, "m1 is the Primary", "topology", "swap", "line-a")
		p.says(0, "server m2 is in maintenance", "maintenance", "on", "m2", "--refuse-outage")
		b.untilLevel("m2", "0")
		b.untilLevel("m1", "255")
		p.says(0, "not in maintenance", "maintenance", "off", "m2")
		b.quiet()
	})
}
