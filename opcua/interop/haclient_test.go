package interop

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const (
	// asyncuaPython is where `make asyncua` puts a Python that has asyncuaVersion.
	asyncuaPython  = "../../bin/asyncua/bin/python"
	asyncuaVersion = "2.1.0"
)

// haSteps happen one after the other to a set whose Primary is m1. After each, the client uses that
// member, or none.
var haSteps = []struct {
	what, does, uses string
	happen           func(p *plant)
}{
	{"the Primary is at 255, the Backup at 100", "uses the Primary", "m1", func(*plant) {}},
	{"the roles are swapped", "moves to the new Primary", "m2", func(p *plant) {
		p.publish(false, "m2", &quoratev1.RedundancyPolicies{StandIn: 210})
	}},
	{"the Primary is killed, with `standIn: 210`", "moves to the Backup", "m1", func(p *plant) { p.kill("m2") }},
	{"the last server goes into maintenance", "uses none", "", func(p *plant) { p.maintenance("m1", true) }},
}

// haMarkdown is the section of docs/compatibility.md on fail-over.
func haMarkdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n## Fail-over\n\nasyncua's `HaClient` %s was run against a set in mode WARM, without security and with timers of at most 1 s.\n"+
		"Wherever it moved, its subscription gave a value of that server.\n\n| what happened | the client | run |\n|---|---|---|\n", asyncuaVersion)
	for _, s := range haSteps {
		fmt.Fprintf(&b, "| %s | %s | ✓ |\n", s.what, s.does)
	}
	return b.String()
}

// lastOf is the rest of the last line that begins with a word.
func lastOf(output, word string) (rest string) {
	for line := range strings.Lines(output) {
		if after, ok := strings.CutPrefix(line, word+" "); ok {
			rest = strings.TrimSpace(after)
		}
	}
	return rest
}

func TestAsyncuaHaClientFailsOver(t *testing.T) {
	if _, err := os.Stat(asyncuaPython); err != nil {
		const missing = "asyncua is not installed: run `make asyncua`, with micromamba on the PATH"
		if os.Getenv("CI") == "true" {
			t.Fatal(missing)
		}
		t.Skip(missing)
	}
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), tableLimit)
	defer cancel()
	p := startPlant(ctx, t, "m1", "m2")
	p.publish(false, "m1", nil)
	p.are(ctx, "both are healthy", 255, 100)
	urls := map[string]string{"m1": p.Members[0].OPCUA, "m2": p.Members[1].OPCUA, "": "none"}

	var said, logged devgroup.Output
	cmd := exec.CommandContext(ctx, asyncuaPython, "-I", "haclient.py", urls["m1"], urls["m2"])
	cmd.Stdout, cmd.Stderr = &said, &logged
	_, err := cmd.StdinPipe() // It ends with this process, however that ends.
	p.must(err)
	p.must(cmd.Start())
	defer func() {
		cancel()
		_ = cmd.Wait() // It was killed.
		if t.Failed() {
			t.Logf("the client said:\n%s%s", said.String(), logged.String())
		}
	}()
	for _, s := range haSteps {
		s.happen(p)
		testkit.Eventually(t, s.what+": the client "+s.does, func() bool {
			output := said.String()
			return lastOf(output, "uses") == urls[s.uses] && (s.uses == "" || lastOf(output, "hears") == "urn:quorate:demo:"+s.uses)
		})
	}
	if got := lastOf(said.String(), "version"); got != asyncuaVersion {
		t.Errorf("asyncua %s ran, and the docs speak of %s", got, asyncuaVersion)
	}
	if page, err := os.ReadFile(compatibilityFile); !*update && (err != nil || !strings.Contains(string(page), haMarkdown())) {
		t.Errorf("docs/compatibility.md does not have what ran (%v):\n%s", err, haMarkdown())
	}
}
