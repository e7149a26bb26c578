package browser

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/target"
	"github.com/chromedp/chromedp"
)

// at waits until a tab shows a live page of one of some members, and returns which.
func (b *tab) at(p *plant, path string, members ...string) string {
	b.t.Helper()
	byURL, there := make(map[string]string), "false"
	for _, member := range members {
		byURL[p.url(member, path)] = member
		there += fmt.Sprintf(" || location.href === %q", p.url(member, path))
	}
	b.until(`(` + there + `) && document.getElementById("live").dataset.state === "on"`)
	return byURL[eval[string](b, "location.href")]
}

// greyed waits until a page says that its member is gone, and checks that it looks so and says from when its values are.
func (b *tab) greyed(member string, since time.Time) {
	b.t.Helper()
	b.shows(member + " does not answer. What you see is from")
	b.until(`getComputedStyle(document.getElementById("main")).filter === "grayscale(1)" && document.querySelector("#lost time").textContent`)
	if from := time.UnixMilli(eval[int64](b, `Date.parse(document.querySelector("#lost time").dateTime)`)); from.Before(since) || from.After(time.Now()) {
		b.t.Errorf("the values are said to be from %v; the page was opened at %v", from, since)
	}
}

func (p *plant) kill(members ...string) {
	p.t.Helper()
	for _, member := range members {
		if err := p.Kill(p.ctx, member); err != nil {
			p.t.Fatal(err)
		}
	}
}

// bringBack restarts members, and waits until they are ready.
func (p *plant) bringBack(members ...string) {
	p.t.Helper()
	for _, member := range members {
		if err := p.Restart(member); err != nil {
			p.t.Fatal(err)
		}
	}
	for _, member := range members {
		if err := p.Ready(p.ctx, member); err != nil {
			p.t.Fatal(err)
		}
	}
}

// TestAPageOutlivesItsMember kills and stops the member that serves the page.
func TestAPageOutlivesItsMember(t *testing.T) {
	p := startPlant(t)
	atBothSizes(t, func(t *testing.T, b *tab) { ownMemberIsKilled(p.in(t), b) })
	browser := startBrowser(t)
	for _, part := range []struct {
		name string
		run  func(*plant, *tab)
	}{
		{"it hangs", ownMemberHangs}, {"a form is half filled", formOutlivesItsMember}, {"a set is being edited", editorOutlivesItsMember}, {"nobody is left", nobodyIsLeft},
	} {
		t.Run(part.name, func(t *testing.T) {
			b := newTab(browser, t)
			b.look(360, "light")
			part.run(p.in(t), b)
		})
	}
}

// recordAdvice writes down when a page first had the advice for a dead m1, by the clock of the machine.
const recordAdvice = `
new MutationObserver(() => {
  const text = document.body?.textContent ?? "";
  if (text.includes("Clients should use m2") && text.includes("quorate serve")) window.advised ??= Date.now();
}).observe(document, { subtree: true, childList: true, characterData: true });`

func ownMemberIsKilled(p *plant, b *tab) {
	b.onEachPage(recordAdvice)
	for round := 1; ; round++ {
		begun, limit := time.Now(), flipLimit
		b.open(p.url("m1", "/ui/"))
		if !*exact {
			// On a busy machine a page takes as long again at the next member.
			limit += time.Since(begun)
		}
		b.untilLevel("m1", "255")
		killed := time.Now()
		p.kill("m1")
		other := b.at(p, "/ui/", "m2", "m3")
		b.shows("m1 stopped answering, so this page went on at " + other)
		b.shows("Clients should use m2")
		b.until("window.advised")
		took := time.UnixMilli(eval[int64](b, "window.advised")).Sub(killed)
		p.t.Logf("the page said what to use and do %v after the kill, at %s; the limit is %v", took, other, limit)
		// Why m2 has its level is one click away.
		b.click("#server-m2 .reasons a[href$=isolated]")
		b.until(`document.querySelector("#meaning[open]")?.innerText.includes("What to do")`)
		b.tookAtMost(1)
		p.bringBack("m1")
		if took <= limit {
			return
		}
		if round == rounds {
			p.t.Fatalf("that is too late, %d times", rounds)
		}
	}
}

func ownMemberHangs(p *plant, b *tab) {
	b.open(p.url("m3", "/ui/devices"))
	b.do(chromedp.SendKeys(chromedp.CSS("[name=contains]"), "pump"))
	pid := p.PID("m3")
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		p.t.Fatal(err)
	}
	defer syscall.Kill(pid, syscall.SIGCONT)
	b.shows("m3 stopped answering, so this page went on at")
	b.until(`location.pathname === "/ui/devices" && document.querySelector("[name=contains]").value === "pump"`)
}

// takeOn takes what was typed to another member, and returns the tab that opens.
func (b *tab) takeOn() *tab {
	b.t.Helper()
	born := chromedp.WaitNewTarget(b.ctx, func(info *target.Info) bool { return info.URL != "" })
	b.click("#go-on")
	var id target.ID
	select {
	case id = <-born:
	case <-time.After(stepLimit):
		b.t.Fatal("no tab was opened")
	}
	ctx, cancel := chromedp.NewContext(b.ctx, chromedp.WithTargetID(id))
	b.t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		b.t.Fatal(err)
	}
	there := &tab{t: b.t, ctx: ctx}
	there.shows("What you typed is filled in")
	return there
}

func formOutlivesItsMember(p *plant, b *tab) {
	const reason = "new disk, bay 2"
	typed := fmt.Sprintf(`document.querySelector("[name=reason]").value === %q`, reason)
	opened := time.Now()
	b.open(p.url("m3", "/ui/redundancy/line-a"))
	b.click("#server-m2 [href*=maintenance]")
	b.do(chromedp.SendKeys(chromedp.CSS("#dialog [name=reason]"), reason, chromedp.NodeVisible))
	p.kill("m3")
	b.greyed("m3", opened)
	b.shows("What you typed is kept here")
	b.until(`document.getElementById("go-on")`)
	b.fits()
	// Sending it would lose it.
	b.click("#dialog button[type=submit]")

	there := b.takeOn()
	there.until(typed)
	there.click("main form[method=post] button[type=submit]")
	there.untilLevel("m2", "0")
	there.shows(reason)
	b.until(typed)
	p.bringBack("m3")
}

// The editor's page has no stream that could break.
func editorOutlivesItsMember(p *plant, b *tab) {
	opened := time.Now()
	b.open(p.url("m3", "/ui/topology/set/line-a"))
	b.do(chromedp.SendKeys(chromedp.CSS("#editor [name=stand_in]"), "217"))
	b.until(`document.querySelector("#plan [name=based]")`)
	p.kill("m3")
	b.greyed("m3", opened)
	there := b.takeOn()
	there.until(`document.querySelector("#editor [name=stand_in]").value === "217" && document.getElementById("plan").innerText.includes("217")`)
	p.bringBack("m3")
}

func nobodyIsLeft(p *plant, b *tab) {
	opened := time.Now()
	b.open(p.url("m3", "/ui/members"))
	p.kill("m1", "m2", "m3")
	b.greyed("m3", opened)
	b.shows("No other member answers this browser")
	b.until(fmt.Sprintf(`document.querySelector("#lost a[href='%s']")`, p.url("m2", "/ui/members")))
	b.fits()
	if err := p.Restart("m3"); err != nil {
		p.t.Fatal(err)
	}
	b.at(p, "/ui/members", "m3")
	b.until(`document.getElementById("lost").hidden && getComputedStyle(document.getElementById("main")).filter === "none"`)
}
