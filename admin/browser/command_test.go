package browser

import (
	"html"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
)

var shownCommand = regexp.MustCompile(`<code id="command">quorate ([^<]*)</code>`)

// shown returns the arguments of the command that a confirmation shows. None of them needs quotes here.
func (p *plant) shown(path string) []string {
	p.t.Helper()
	response, err := (&http.Client{Timeout: stepLimit}).Get(p.url("m3", path))
	if err != nil {
		p.t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	command := shownCommand.FindSubmatch(body)
	if err != nil || command == nil {
		p.t.Fatalf("%s shows no command: %v\n%s", path, err, body)
	}
	return strings.Fields(html.UnescapeString(string(command[1])))
}

// TestShownCommandsDoWhatThePageWould gives the command of each confirmation to the real command line.
func TestShownCommandsDoWhatThePageWould(t *testing.T) {
	hooks, err := devgroup.NewHooks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	p := startPlant(t, "redundancy.applyHook.command="+hooks.Command())
	if _, err := quoratev1.NewOriginServiceClient(p.conns["m1"]).RegisterOrigin(p.ctx, &quoratev1.RegisterOriginRequest{
		RequestId: "origin", Origin: &quoratev1.Origin{Id: "plant", Type: "local", Members: []string{"m1"}, Local: &quoratev1.LocalOrigin{Path: t.TempDir()}},
	}); err != nil {
		t.Fatal(err)
	}
	const set = "/ui/redundancy/line-a"
	p.settled()
	p.says(0, "m2 is in maintenance", p.shown(set+"/maintenance?server=m2&active=true")...)
	p.says(0, "m2 is not in maintenance", p.shown(set+"/maintenance?server=m2&active=false")...)
	p.says(0, "plant is disabled", p.shown("/ui/origins/enabled?origin=plant&enabled=false")...)
	p.says(0, "plant is enabled", p.shown("/ui/origins/enabled?origin=plant&enabled=true")...)
	p.says(0, "plant", p.shown("/ui/origins/check")...)

	p.settled()
	if err := hooks.Fail("m1"); err != nil {
		t.Fatal(err)
	}
	p.says(0, "m2 is the Primary of line-a", p.shown(set+"/swap")...)
	p.says(3, "is stopped", "apply", "status", "--watch")
	p.says(0, "running", p.shown(set+"/resume")...)
	p.says(3, "is stopped", "apply", "status", "--watch")
	// It asks first, and here is no terminal.
	p.says(0, "generation 3 is current", append(p.shown(set+"/rollback"), "--yes")...)
	p.says(0, "leader is m2", p.shown("/ui/members/transfer?to=m2")...)
}
