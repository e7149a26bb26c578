//go:build picture

package browser

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"quorate/devgroup"
)

var picture = flag.String("picture", "", "write the README's picture to this `file`, as `make picture` does")

// TestPicture takes the overview of the demo, on the ports that the README names, after its Primary was killed.
func TestPicture(t *testing.T) {
	if *picture == "" {
		t.Fatal("-picture: name the file, as `make picture` does")
	}
	binary, err := devgroup.Built()
	if err != nil {
		t.Fatal(err)
	}
	g, err := devgroup.Start(t.Context(), devgroup.Options{Binary: binary, Data: filepath.Join(t.TempDir(), "group"), Flags: []string{"--demo-plant"}})
	if err != nil {
		t.Fatal(err)
	}
	defer g.Stop()
	p, b := &plant{Group: g, t: t, ctx: t.Context()}, newTab(startBrowser(t), t)
	b.look(1280, "light")
	b.do(chromedp.EmulateViewport(1280, 600))
	b.open(p.url("m2", "/ui/"))
	b.untilLevel("m1", "255")
	p.kill("m1")
	b.untilLevel("m2", "210")
	b.shows("isolated: ")
	b.until(`(document.documentElement.style.overflow = "hidden") && document.getElementById("live").dataset.state === "on"`)
	image, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(*picture, image, 0o644); err != nil {
		t.Fatal(err)
	}
}
