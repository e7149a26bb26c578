package browser

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const verdict = `document.querySelector("#verdict-line-a")`

// use is how the advice to use a server begins.
func (p *plant) use(server string) string {
	p.t.Helper()
	m, err := p.Member(server)
	if err != nil {
		p.t.Fatal(err)
	}
	return fmt.Sprintf("Clients should use %s, %s, because ", server, m.OPCUA)
}

// advises waits until the sentence of the set has a text, and fails if one has to scroll to read it.
func (b *tab) advises(text string) {
	b.t.Helper()
	b.until(fmt.Sprintf("%s?.innerText.includes(%q)", verdict, text))
	if !eval[bool](b, verdict+".getBoundingClientRect().bottom <= 640") {
		b.t.Error("the sentence of the set is below the first screen of a small phone")
	}
}

// untroubled waits until nothing is wrong.
func (b *tab) untroubled() {
	b.t.Helper()
	b.until(`!document.querySelector(".troubles")`)
}

// statusSays runs `quorate status --exit-code` until it ends with that code and has those texts.
func (p *plant) statusSays(code int, texts ...string) {
	p.t.Helper()
	var out string
	var got int
	if !testkit.Within(stepLimit, func() bool {
		out, got = p.command("status", "--exit-code")
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return false
			}
		}
		return got == code
	}) {
		p.t.Fatalf("status ends with %d, want %d and %q:\n%s", got, code, texts, out)
	}
}

func TestTaskWhichServerAndWhy(t *testing.T) {
	p := startPlant(t)
	atBothSizes(t, func(t *testing.T, b *tab) {
		p := p.in(t)
		b.open(p.url("m3", "/ui/"))
		sentence := "line-a: " + p.use("m1") + "it is the Primary and Healthy (255)."
		b.advises(sentence)
		b.untroubled()
		p.statusSays(0, sentence)

		// Two hours are not "in 1 h".
		if out, code := p.command("maintenance", "on", "m2", "--reason", "new disk", "--return", "2h"); code != 0 {
			t.Fatal(out)
		}
		b.shows("m2 is expected back at ")
		b.until(`/^\(in (1 h 5\d|2 h 0) min\)$/.test(document.querySelector(".troubles strong time").dataset.ago)`)
		b.advises(sentence)
		b.tookAtMost(0)
		b.fits()
		if out, code := p.command("maintenance", "off", "m2"); code != 0 {
			t.Fatal(out)
		}
		b.untroubled()
		b.quiet()
	})
}

func TestTaskKillAndRecoveryWithAdvice(t *testing.T) {
	p := startPlant(t, "redundancy.recoverDwell=12s")
	atBothSizes(t, func(t *testing.T, b *tab) {
		p := p.in(t)
		b.open(p.url("m3", "/ui/"))
		b.advises(p.use("m1"))
		p.kill("m1")
		told := []string{
			"Nobody is Healthy. " + p.use("m2"), "the Primary m1 does not answer. No Backup becomes Healthy by itself.",
			"Make m2 the Primary. It is then Healthy within 6 s.", "quorate topology swap line-a --to m2",
			"It is then Recovering for 12 s.", "quorate serve --config FILE",
		}
		b.advises(told[0])
		for _, text := range told {
			b.shows(text)
		}
		b.until(`document.querySelectorAll(".troubles > li").length === 1 && document.getElementById("next-swap-m2")`)
		b.fits()
		p.statusSays(3, told...)

		p.bringBack("m1")
		b.advises("m1 is Healthy again in ")
		left := `parseInt(` + verdict + `?.querySelector("[data-until]")?.textContent.slice(3))`
		b.until(fmt.Sprintf("%s < %d", left, eval[int](b, left)))
		b.advises(p.use("m1") + "it is the Primary and Healthy (255).")
		b.untroubled()
		b.tookAtMost(0)
		p.statusSays(0, p.use("m1"))
		b.quiet()
	})

	p.kill("m1", "m2")
	p.statusSays(3, "line-a: Nobody is Healthy. Clients have no server, because m1 and m2 do not answer m3.", "Start at least one of m1 and m2.")
}

// noteWhenSaid has the page write down when its top first has all of these texts.
func (b *tab) noteWhenSaid(texts ...string) {
	b.t.Helper()
	for i, text := range texts {
		texts[i] = strconv.Quote(text)
	}
	eval[bool](b, `(() => {
  const top = document.getElementById("part-1");
  window.saidAt = 0;
  new MutationObserver((_, observer) => {
    if (![`+strings.Join(texts, ", ")+`].every((text) => top.textContent.includes(text))) return;
    window.saidAt = Date.now();
    observer.disconnect();
  }).observe(top, { subtree: true, childList: true, characterData: true });
  return true;
})()`)
}

// lead makes a member the leader.
func (p *plant) lead(member string) {
	p.t.Helper()
	var err error
	if !testkit.Within(stepLimit, func() bool {
		if leader, _ := p.Leader(p.ctx); leader.ID == member {
			return true
		}
		_, err = quoratev1.NewMemberServiceClient(p.conns[member]).TransferLeadership(p.ctx, &quoratev1.TransferLeadershipRequest{To: member})
		return false
	}) {
		p.t.Fatalf("%s does not lead: %v", member, err)
	}
}

// killAndRead kills a member and brings it back, and returns after what time the page gave its advice.
func (p *plant) killAndRead(b *tab, victim, leader string) time.Duration {
	p.t.Helper()
	p.lead(leader)
	server := "m1"
	if victim == server {
		server = "m2"
	}
	b.noteWhenSaid(p.use(server), victim+" does not answer", "Start "+victim+" on its machine.", "quorate serve --config FILE")
	killed := time.Now()
	p.kill(victim)
	b.until("window.saidAt")
	took := time.UnixMilli(eval[int64](b, "window.saidAt")).Sub(killed)
	if victim == "m1" {
		b.advises(p.use("m2") + "it stands in and is Healthy (210): the Primary m1 does not answer.")
	}
	p.bringBack(victim)
	b.advises(p.use("m1") + "it is the Primary and Healthy (255).")
	// The demo has a broken origin.
	b.until(`[...document.querySelectorAll(".troubles > li")].every((e) => e.dataset.kind === "origin-down")`)
	return took
}

// The demo is that of the README: a gateway set with a stand-in, and origins.
func TestWhateverIsKilledThePageAdvisesWithinASecond(t *testing.T) {
	p := startPlantWith(t, []string{"--demo-plant", "--demo-origins"})
	browser := startBrowser(t)
	b := newTab(browser, t)
	for _, c := range []struct{ victim, leader, page string }{
		{"m1", "m2", "m3"}, {"m1", "m1", "m3"}, {"m2", "m3", "m3"}, {"m2", "m2", "m3"}, {"m3", "m2", "m1"}, {"m3", "m3", "m2"},
	} {
		url := p.url(c.page, "/ui/")
		b.open(url)
		for round := 1; ; round++ {
			took, limit := p.killAndRead(b, c.victim, c.leader), flipLimit
			if !*exact && took > limit {
				limit += loadTime(browser, t, url)
			}
			t.Logf("%s is killed while %s leads: the page of %s advises after %v, with a limit of %v", c.victim, c.leader, c.page, took, limit)
			if took <= limit {
				break
			}
			if round == rounds {
				t.Errorf("the page told too late of the end of %s", c.victim)
				break
			}
		}
	}
	b.shows("quorate origin check archive")

	// The tank line runs in `quorate dev`, whose end would take the members along: so that is stopped.
	func() {
		if err := syscall.Kill(p.DevPID(), syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = syscall.Kill(p.DevPID(), syscall.SIGCONT) }()
		b.shows("Source tanks of line-a is lost")
		b.shows("changing the server does not help")
	}()
	b.until(`!document.querySelector("[data-kind=source-lost]")`)
	b.quiet()
}
