package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/testkit"
)

// runBookLimit bounds all run-books together, on a machine that is overloaded.
const runBookLimit = 5 * time.Minute

// TestRunBooksWorkAsTyped takes one plant through every disaster of docs/backup.md. The test makes the disasters; the way out of each is what the page says.
func TestRunBooksWorkAsTyped(t *testing.T) {
	t.Parallel()
	p := newBookPlant(t)
	for i := 1; i <= 3; i++ {
		p.configure(i, i, true)
		p.serve("quorate serve --config " + memberID(i) + ".yaml")
	}
	p.write("plant.yaml", "sets: [{id: line-a, mode: WARM, servers: ["+p.server(1, "Primary")+", "+p.server(2, "Backup")+"]}]")
	p.create("tank-1 tank-2")
	p.until("quorate topology publish -f plant.yaml --expect 0 --request-id first")
	p.follow("Save a snapshot")

	p.lose("m3")
	p.create("tank-3")
	p.follow("Replace a lost disk")
	p.allHave(3)

	p.kill("m3")
	p.configure(3, 4, false)
	p.create("tank-4")
	p.follow("Give a member a new address")
	p.allHave(4)

	p.lose("m2", "m3")
	p.once("quorate snapshot save alone.snap --consistency local", "partitions  4 …")
	p.kill("m1")
	p.follow("Recover from one disk")
	p.create("tank-5")
	p.allHave(5)

	p.lose("m1", "m2", "m3")
	p.forbid(1, 2, 3, 4)
	editor := "EDITOR=sed -i"
	for i := 1; i <= 3; i++ {
		p.configure(i, i+4, false)
		for port, former := range p.ports(i) {
			editor += " -e s/" + former + "/" + p.ports(i + 4)[port] + "/"
		}
	}
	p.env = append(p.env, editor)
	p.follow("Restore at other addresses")
	p.allHave(2)
	p.until("quorate partition list", "tank-1 … 1000000001 …")
	p.until("quorate member list", "m1 … Primary … 255 …", "m2 … Backup … 100 …")
	for title := range p.books {
		t.Errorf("the run-book %q was not followed", title)
	}
}

// bookStep is one command of a run-book, with lines of its answer.
type bookStep struct {
	command string
	answer  []string
}

func readRunBooks(t *testing.T) map[string][]*bookStep {
	page, err := os.ReadFile("../../docs/backup.md")
	if err != nil {
		t.Fatal(err)
	}
	books, title := map[string][]*bookStep{}, ""
	var step *bookStep
	for line := range strings.SplitSeq(string(page), "\n") {
		switch {
		case strings.HasPrefix(line, "## "):
			title = line[3:]
		case strings.HasPrefix(line, "$ "):
			step = &bookStep{command: line[2:]}
			books[title] = append(books[title], step)
		case line == "```":
			step = nil
		case step != nil:
			step.answer = append(step.answer, line)
		}
	}
	return books
}

// bookPlant is three members in one directory. A machine is four ports, numbered as those of dev's members.
type bookPlant struct {
	t       *testing.T
	ctx     context.Context
	dir     string
	base    int
	env     []string
	grpc    [3]string
	books   map[string][]*bookStep
	running map[string]*typed
}

func newBookPlant(t *testing.T) *bookPlant {
	base := testkit.Ports(t)
	ctx, cancel := context.WithTimeout(t.Context(), runBookLimit)
	p := &bookPlant{t: t, ctx: ctx, dir: t.TempDir(), base: base, env: os.Environ(), books: readRunBooks(t), running: map[string]*typed{}}
	t.Cleanup(func() {
		cancel()
		for id, member := range p.running {
			if p.kill(id); t.Failed() {
				t.Logf("%s said:\n%s", id, member.output.bytes())
			}
		}
	})
	return p
}

// ports returns the addresses of a machine: gRPC, HTTP, OPC UA and raft.
func (p *bookPlant) ports(machine int) [4]string {
	grpc, http, opcua, raft := (&devFlags{basePort: p.base}).ports(machine)
	return [4]string{grpc, http, opcua, raft}
}

func (p *bookPlant) write(name, content string) {
	if err := os.WriteFile(filepath.Join(p.dir, name), []byte(content), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

// configure puts a member on a machine.
func (p *bookPlant) configure(member, machine int, bootstrap bool) {
	at, id := p.ports(machine), memberID(member)
	config := fmt.Sprintf("dev: true\nsite: plant\nmember: %s\ndataDir: data/%[1]s\ngrpc: {address: %q}\nhttp: {address: %q}\nopcua: {address: %q}\nraft: {address: %q}\n"+
		"redundancy: {probeInterval: 200ms, recoverDwell: 1s}\n", id, at[0], at[1], at[2], at[3])
	if bootstrap {
		config += fmt.Sprintf("bootstrap: [{member: m1, raft: %q}, {member: m2, raft: %q}, {member: m3, raft: %q}]\n", p.ports(1)[3], p.ports(2)[3], p.ports(3)[3])
	}
	p.write(id+".yaml", config)
	p.grpc[member-1] = at[0]
	p.env = append(p.env, fmt.Sprintf("M%d_RAFT=%s", member, at[3]), "QUORATE_ADDR="+strings.Join(p.grpc[:], ","))
}

func (p *bookPlant) server(i int, role string) string {
	return fmt.Sprintf(`{member: m%d, application_uri: "urn:quorate:plant:m%[1]d", health_url: "http://%s/healthz", endpoint_url: "opc.tcp://%s", role: %s}`,
		i, p.ports(i)[1], p.ports(i)[2], role)
}

// follow types a run-book. Only what depends on a leader is repeated.
func (p *bookPlant) follow(title string) {
	p.t.Helper()
	if len(p.books[title]) == 0 {
		p.t.Fatalf("there is no run-book %q", title)
	}
	for _, step := range p.books[title] {
		switch command, stays := strings.CutSuffix(step.command, " &"); {
		case stays:
			p.serve(command)
		case strings.HasPrefix(command, "quorate member "), command == "quorate snapshot save plant.snap":
			p.until(command, step.answer...)
		default:
			p.once(command, step.answer...)
		}
	}
	delete(p.books, title)
}

func (p *bookPlant) serve(command string) {
	p.t.Helper()
	member := typeIn(p.ctx, p.t, "cd '"+p.dir+"' && exec "+command, regexp.MustCompile(`msg=serving`))
	p.running[regexp.MustCompile(`m\d`).FindString(command)] = member
	if member.shows(); p.t.Failed() {
		p.t.FailNow()
	}
}

// try runs a command, which must succeed and print the lines.
func (p *bookPlant) try(command string, lines []string) error {
	shell := exec.CommandContext(p.ctx, "sh", "-c", command)
	shell.Dir, shell.Env = p.dir, p.env
	out, err := shell.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	for _, line := range lines {
		if !regexp.MustCompile("(?m)^" + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + "$").Match(out) {
			return fmt.Errorf("%s: no line %q in\n%s", command, line, out)
		}
	}
	return nil
}

func (p *bookPlant) once(command string, lines ...string) {
	p.t.Helper()
	if err := p.try(command, lines); err != nil {
		p.t.Fatal(err)
	}
}

func (p *bookPlant) until(command string, lines ...string) {
	p.t.Helper()
	for last := ""; ; {
		err := p.try(command, lines)
		if err == nil {
			return
		}
		if err.Error() != last {
			last = err.Error()
			p.t.Log(last)
		}
		if !sleep(p.ctx, readyPoll) {
			p.t.Fatalf("not in time: %s", command)
		}
	}
}

func (p *bookPlant) create(ids string) {
	p.t.Helper()
	p.until("quorate partition create --skip-existing --placement hall-a " + ids)
}

// allHave waits until each member itself has so many partitions, and knows three voters.
func (p *bookPlant) allHave(partitions int) {
	p.t.Helper()
	for _, address := range p.grpc {
		p.until("quorate snapshot save own.snap -o json --addr "+address+" | tr -d ' \n'",
			fmt.Sprintf(`…"partitions":%d,…"voter":true…"voter":true…"voter":true…`, partitions))
	}
}

func (p *bookPlant) kill(id string) {
	_ = p.running[id].command.Process.Kill() // It may have ended with the test.
	<-p.running[id].done
	delete(p.running, id)
}

// lose kills members and deletes their disks.
func (p *bookPlant) lose(ids ...string) {
	for _, id := range ids {
		p.kill(id)
		if err := os.RemoveAll(filepath.Join(p.dir, "data", id)); err != nil {
			p.t.Fatal(err)
		}
	}
}

// forbid fails the test if anybody connects to a port of these machines from now on.
func (p *bookPlant) forbid(machines ...int) {
	var listening sync.WaitGroup
	p.t.Cleanup(listening.Wait)
	for _, machine := range machines {
		for _, address := range p.ports(machine) {
			l, err := net.Listen("tcp", address)
			if err != nil {
				p.t.Fatal(err)
			}
			p.t.Cleanup(func() { l.Close() })
			listening.Go(func() {
				if conn, err := l.Accept(); err == nil {
					conn.Close()
					p.t.Errorf("the former address %s was dialled", address)
				}
			})
		}
	}
}
