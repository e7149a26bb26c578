package alarms

import (
	"context"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/devgroup"
	"quorate/testkit"
)

// TestRealMembersTellPeople kills the leader of real members, and then their quorum.
func TestRealMembersTellPeople(t *testing.T) {
	binary, err := devgroup.Built()
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 5*testkit.Patience)
	defer cancel()
	h, dir, log := newHook(t), t.TempDir(), &devgroup.Output{}
	smtp := newMailServer(t, h, StartTLS, "PLAIN")
	ca, passwordFile := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "password")
	must(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: h.Certificate().Raw}), 0o600))
	must(t, os.WriteFile(passwordFile, []byte(password+"\n"), 0o600))
	type object = map[string]any
	settings := object{"alarms": object{
		"receivers": []object{
			{"name": "chat", "webhook": object{"url": h.URL + "/hook", "tokenFile": passwordFile, "ca": ca}},
			{"name": "gone", "webhook": object{"url": h.URL + "/room-of-secrets", "ca": ca}},
			{"name": "shift", "mail": object{
				"server": smtp.Addr().String(), "user": "ada", "passwordFile": passwordFile, "ca": ca, "from": "quorate@example.com", "to": []string{"shift@example.com"},
			}},
		},
		"rules": []object{{"after": "5s"}}, "clearAfter": "1s",
	}}
	options := devgroup.Options{Binary: binary, Data: dir, BasePort: testkit.Ports(t), Log: log, Environment: []string{"QUORATE_RAFT_HEARTBEAT_TIMEOUT=1s"}}
	g, err := devgroup.Serve(ctx, options, 3, func(string) map[string]any { return settings })
	if err != nil {
		t.Fatal(err, log)
	}
	defer func() {
		if g.Stop(); t.Failed() {
			t.Log(log)
		}
	}()
	run := func(at devgroup.Member, arguments ...string) (string, int) {
		cmd := exec.CommandContext(ctx, binary, append(arguments, "--addr", at.GRPC)...)
		out, _ := cmd.CombinedOutput()
		if strings.Contains(string(out), "of-secrets") || strings.Contains(string(out), password) {
			t.Errorf("%v tells a secret:\n%s", arguments, out)
		}
		return strings.Join(strings.Fields(string(out)), " "), cmd.ProcessState.ExitCode()
	}
	lists := func(at devgroup.Member, texts ...string) {
		t.Helper()
		var out string
		if !testkit.Within(testkit.Patience, func() bool {
			out, _ = run(at, "alarm", "list")
			return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
		}) {
			t.Fatalf("%s does not list %q: %s", at.ID, texts, out)
		}
	}
	var got []Message
	told := func(status, key string) {
		t.Helper()
		testkit.Eventually(t, "the webhook and the mail server have "+status+" "+key, func() bool {
			got = append(got, h.take()...)
			i := slices.IndexFunc(got, func(m Message) bool { return m.Status == status && m.Key == key })
			return i >= 0 && mailsOf(smtp, got[i]) > 0
		})
	}

	if out, code := run(g.Members[0], "config", "check", filepath.Join(dir, "m1.yaml")); code != 0 {
		t.Errorf("config check ends with %d: %s", code, out)
	}
	if out, code := run(g.Members[0], "alarm", "test"); code != 3 || !strings.Contains(out, "chat m1 sent") || !strings.Contains(out, "404 Not Found: no channel") {
		t.Errorf("the test ends with %d: %s", code, out)
	}
	told("test", "")

	first, err := g.Leader(ctx)
	must(t, err)
	must(t, g.Kill(ctx, first.ID))
	told("raised", "member-silent/"+first.ID)
	second, err := g.Leader(ctx)
	must(t, err)
	last := g.Members[slices.IndexFunc(g.Members, func(m devgroup.Member) bool { return m != first && m != second })]
	lists(last, "warning "+first.ID+" does not answer", "chat sent", "shift sent", "is tried again: ", "404 Not Found")

	must(t, g.Kill(ctx, second.ID))
	told("raised", "no-leader/")
	lists(last, "critical No leader")

	// The member that told of it restarts, and the one that raised the first alarm stays dead.
	testkit.Eventually(t, "both were recorded", func() bool { out, _ := run(last, "alarm", "list"); return !strings.Contains(out, "being sent") })
	must(t, g.Kill(ctx, last.ID))
	must(t, g.Restart(last.ID))
	must(t, g.Restart(first.ID))
	told("cleared", "no-leader/")
	told("cleared", "member-silent/"+first.ID)
	told("raised", "member-silent/"+second.ID)

	seen := map[string]bool{}
	for _, m := range got {
		if t.Log(m.Text); seen[m.Status+m.Key] || mailsOf(smtp, m) > 1 {
			t.Errorf("%s %s came twice", m.Status, m.Key)
		}
		seen[m.Status+m.Key] = true
	}
	if text := log.String(); strings.Contains(text, password) || strings.Contains(text, "of-secrets") {
		t.Error("a member logs a secret")
	}
}

func mailsOf(server *mailServer, m Message) (n int) {
	for _, mail := range server.all() {
		if mail.Header.Get("Message-ID") == "<"+m.ID+"@example.com>" && strings.HasPrefix(m.Text, subjectOf(mail)+"\n") {
			n++
		}
	}
	return n
}
