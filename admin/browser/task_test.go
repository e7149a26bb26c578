package browser

import (
	"errors"
	"os/exec"
	"strings"
	"testing"

	"quorate/devgroup"
)

// sizes are the windows in which each task has to be possible.
var sizes = []struct {
	name  string
	width int64
}{{"desktop", 1280}, {"phone", 360}}

// atBothSizes does a task at a desktop and then on a phone: in one browser, each in a new tab. A task leaves the plant so that it can be done again, and
// uses the plant as p.in(t).
func atBothSizes(t *testing.T, task func(*testing.T, *tab)) {
	t.Helper()
	browser := startBrowser(t)
	for _, size := range sizes {
		t.Run(size.name, func(t *testing.T) {
			b := newTab(browser, t)
			b.look(size.width, "light")
			task(t, b)
			b.fits()
		})
	}
}

// fits fails if the page scrolls sideways.
func (b *tab) fits() {
	b.t.Helper()
	if over := eval[int](b, "document.documentElement.scrollWidth - innerWidth"); over > 0 {
		b.t.Errorf("%s is %d pixels wider than its window", eval[string](b, "location.pathname"), over)
	}
}

// tookAtMost fails if there were more clicks since the tab was opened, or since it was last asked.
func (b *tab) tookAtMost(clicks int) {
	b.t.Helper()
	if len(b.clicks) > clicks {
		b.t.Errorf("that took %d clicks, and may take %d: %s", len(b.clicks), clicks, strings.Join(b.clicks, ", "))
	}
	b.clicks = nil
}

// in is the same plant for a subtest.
func (p *plant) in(t *testing.T) *plant {
	q := *p
	q.t = t
	return &q
}

// command runs the command line against all members, and returns what it printed, errors too, and its exit code.
func (p *plant) command(args ...string) (output string, code int) {
	p.t.Helper()
	binary, err := devgroup.Built()
	if err != nil {
		p.t.Fatal(err)
	}
	var addresses []string
	for _, m := range p.Members {
		addresses = append(addresses, m.GRPC)
	}
	cmd := exec.CommandContext(p.ctx, binary, args...)
	cmd.Env = append(cmd.Environ(), "QUORATE_ADDR="+strings.Join(addresses, ","))
	out, err := cmd.CombinedOutput()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		p.t.Fatalf("quorate %s: %v", strings.Join(args, " "), err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}
