// Package testbed starts node-opcua servers as sources, for tests and benchmarks. They run on the
// npm packages of opcua/interop.
//
// A source has, in Namespace and with their names as string identifiers, the folder Counters with
// Counter0 and so on (UInt32), and the object Line. That has Level (Double, EURange 0 to 200, with
// history), Name (String), Link (the NodeId of Line), Large (Double[]), Register (Int32, writable),
// Recipe (a custom structure with a NodeId in it), the method Double, events of AlarmType, and
// ns=1;s=Own.
package testbed

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

// Namespace is the URI of a source's nodes.
const Namespace = "urn:testbed:line"

// epoch is from when the counters of all sources of this process count.
var epoch = time.Now()

// Options say what a source is like. Port and Data are required.
type Options struct {
	Host string `json:"host"` // 127.0.0.1 if empty
	Port int    `json:"port"`
	// Data is a folder for its certificates. A source that is started again with it is the same one.
	Data string `json:"data"`
	// Before are namespaces that stand before Namespace, whose index is 2 without them.
	Before []string `json:"before"`
	// Counters count up each Interval (100 ms if 0). All sources show the same numbers and timestamps.
	Counters int           `json:"counters"`
	Interval time.Duration `json:"-"`
	// User is the only one who is let in. Empty lets in anonymous users.
	User     string `json:"user"`
	Password string `json:"password"`
	// Prefix stands before the command, such as nsenter with its arguments.
	Prefix []string `json:"-"`
}

// Source is a running server.
type Source struct {
	// URL is that of its endpoint.
	URL string

	cmd     *exec.Cmd
	mu      sync.Mutex // of one command and its answer
	in      io.Writer
	answers *bufio.Reader
	stop    sync.Once
}

// Packages returns the folder that has node_modules, and the root of the module above it.
func Packages() (packages, root string, err error) {
	if root, err = os.Getwd(); err != nil {
		return "", "", err
	}
	for ; root != filepath.Dir(root); root = filepath.Dir(root) {
		packages = filepath.Join(root, "opcua", "interop")
		if _, err := os.Stat(filepath.Join(packages, "node_modules", "node-opcua-server")); err == nil {
			return packages, root, nil
		}
	}
	return "", "", errors.New("node-opcua is not installed: run `npm ci` in opcua/interop")
}

// Node returns the Node.js that is in the folder of Packages.
func Node(packages string) string { return filepath.Join(packages, "node_modules", ".bin", "node") }

// Need skips a test where node-opcua is missing, and fails it under CI=true.
func Need(t testing.TB) {
	t.Helper()
	if _, _, err := Packages(); err != nil && os.Getenv("CI") == "true" {
		t.Fatal(err)
	} else if err != nil {
		t.Skip(err)
	}
}

// Run starts a source that ends with the test. Data may be empty.
func Run(t testing.TB, o Options) *Source {
	t.Helper()
	Need(t)
	if o.Data == "" {
		o.Data = t.TempDir()
	}
	s, err := Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Stop)
	return s
}

// Start returns a source that can be reached. It ends with Stop, with ctx, or with this process.
func Start(ctx context.Context, o Options) (*Source, error) {
	packages, root, err := Packages()
	if err != nil {
		return nil, err
	}
	o.Host = cmp.Or(o.Host, "127.0.0.1")
	options, err := json.Marshal(struct {
		Options
		Packages  string `json:"packages"`
		Namespace string `json:"namespace"`
		Epoch     int64  `json:"epoch"`
		Interval  int64  `json:"interval"`
	}{o, packages, Namespace, epoch.UnixMilli(), cmp.Or(o.Interval.Milliseconds(), 100)})
	if err != nil {
		return nil, err
	}
	command := slices.Concat(o.Prefix, []string{Node(packages), filepath.Join(root, "gateway", "testbed", "source.mjs"), string(options)})
	s := &Source{URL: "opc.tcp://" + net.JoinHostPort(o.Host, strconv.Itoa(o.Port)), cmd: exec.CommandContext(ctx, command[0], command[1:]...)}
	log, err := os.Create(filepath.Join(o.Data, "log"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // The process has its own copy.
	s.cmd.Stderr = log
	if s.in, err = s.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	s.answers = bufio.NewReader(out)
	if err := s.cmd.Start(); err != nil {
		return nil, err
	}
	if err := s.answer(nil); err != nil {
		s.Stop()
		said, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("the source did not start: %w\n%s", err, said)
	}
	return s, nil
}

// Process is for signals: SIGSTOP freezes the source.
func (s *Source) Process() *os.Process { return s.cmd.Process }

// Stop kills the source. It may be called again.
func (s *Source) Stop() {
	s.stop.Do(func() {
		_ = s.cmd.Process.Kill() // It may have ended.
		_ = s.cmd.Wait()
	})
}

// Do gives a command, and decodes its answer into result unless that is nil:
//
//	set NAME TYPE VALUE      a value
//	retype NAME TYPE VALUE   another data type
//	drop NAME                deletes the node
//	large LENGTH             gives Large the numbers from 0
//	slow MILLISECONDS        is what reading or writing Register takes
//	event TEXT               raises one at Line
//	written                  returns what was written to Register, in order
//	password TEXT            is that of User from now on; all sessions are closed
//	forget                   closes the sessions that have lost their connection
//	refused                  returns the number of logins that were refused
//	items                    returns the number of monitored items
func (s *Source) Do(result any, command ...any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := json.NewEncoder(s.in).Encode(command); err != nil {
		return err
	}
	return s.answer(result)
}

func (s *Source) answer(result any) error {
	line, err := s.answers.ReadBytes('\n')
	if err != nil {
		return err
	}
	answer := struct {
		Result any
		Error  string
	}{Result: result}
	if err := json.Unmarshal(line, &answer); err != nil || answer.Error == "" {
		return err
	}
	return errors.New(answer.Error)
}
