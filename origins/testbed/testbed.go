// Package testbed starts real storages for tests and benchmarks: OpenSSH, Samba and versitygw on
// loopback, and a FUSE mount that hangs and vanishes. A server has generated credentials, keeps its
// state in a temporary directory, and dies with the process that started it. `make origin-servers`
// installs what is needed.
//
//	server := testbed.Start(t, testbed.S3, dir)
//	origin := server.Origin("exports") // with the secret server.SecretName, which is server.Secret
package testbed

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// Host is the address on which all servers listen.
const Host = "127.0.0.1"

// ErrMissing means that this machine lacks something that a server needs.
var ErrMissing = errors.New("missing")

// Server is a running server. Its methods are safe for concurrent use.
type Server struct {
	// Address is Host and Port.
	Address string
	Port    int
	// User logs in with Secret: a password, a secret key, or a private key in PEM.
	User, Secret string
	// SecretName is the name by which Origin refers to Secret. No other running server has it.
	SecretName string
	// SecretFile holds Secret.
	SecretFile string

	origin  *quoratev1.Origin
	state   string
	ports   io.Closer
	command []string
	env     []string

	mu      sync.Mutex
	running *process
}

// Start is start(arg) for a test, which closes the server when it ends. If something is missing the
// test is skipped, or fails where CI is true.
func Start(t testing.TB, start func(string) (*Server, error), arg string) *Server {
	t.Helper()
	s, err := start(arg)
	if errors.Is(err, ErrMissing) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of %s ends:\n%s", s.command[0], s.Log())
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// start gives a server its port and directory, lets configure fill in the rest, and runs it.
func start(configure func(*Server) error) (*Server, error) {
	base, ports, err := testkit.ReservePorts()
	if err != nil {
		return nil, err
	}
	s := &Server{Port: base + 1, ports: ports, SecretName: fmt.Sprint("testbed-", base+1)}
	s.Address = net.JoinHostPort(Host, strconv.Itoa(s.Port))
	// Not the test's directory, whose name may be too long for the path of a socket.
	if s.state, err = os.MkdirTemp("", "testbed"); err == nil {
		s.SecretFile = s.file("secret")
		err = configure(s)
	}
	if err == nil {
		err = os.WriteFile(s.SecretFile, []byte(s.Secret), 0o600)
	}
	if err == nil {
		err = s.Restart()
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Origin returns the settings by which the served directory is read.
func (s *Server) Origin(id string) *quoratev1.Origin {
	origin := proto.CloneOf(s.origin)
	origin.Id = id
	return origin
}

// Kill ends the server and its children as kill -9 does, and returns when they are gone.
func (s *Server) Kill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kill()
}

func (s *Server) kill() {
	if s.running != nil {
		s.running.kill()
		s.running = nil
	}
}

// Restart kills the server if it runs, and returns when it listens again: on the same port, with
// the same credentials.
func (s *Server) Restart() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kill()
	p, err := spawn(s.command, s.env, s.file("log"))
	if err != nil {
		return err
	}
	listens := false
	testkit.Within(testkit.Patience, func() bool {
		conn, err := net.Dial("tcp", s.Address)
		if listens = err == nil; listens {
			conn.Close()
		}
		return listens || p.ended()
	})
	if !listens {
		p.kill()
		return fmt.Errorf("%s does not listen on %s:\n%s", s.command[0], s.Address, s.Log())
	}
	s.running = p
	return nil
}

// Pause stops the server and its children: connections stay open, and nothing answers.
func (s *Server) Pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != nil {
		s.running.pause()
	}
}

// Resume ends a pause.
func (s *Server) Resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != nil {
		s.running.resume()
	}
}

// Connections returns how many connections to the server are open.
func (s *Server) Connections() int {
	const established = "01"
	table, _ := os.ReadFile("/proc/net/tcp")
	// A set, since a row may come twice while the table changes.
	clients := map[string]bool{}
	for row := range strings.Lines(string(table)) {
		f := strings.Fields(row)
		if len(f) > 3 && strings.HasSuffix(f[1], fmt.Sprintf(":%04X", s.Port)) && f[3] == established {
			clients[f[2]] = true
		}
	}
	return len(clients)
}

// Log returns the end of what the server has printed.
func (s *Server) Log() string {
	const tail = 4096
	log, _ := os.ReadFile(s.file("log"))
	return string(log[max(0, len(log)-tail):])
}

// Close kills the server and removes its state. The served directory stays.
func (s *Server) Close() error {
	s.Kill()
	s.ports.Close()
	return os.RemoveAll(s.state)
}

func (s *Server) file(name string) string { return filepath.Join(s.state, name) }

// program finds a program on the PATH or in /usr/sbin, which users don't have on theirs.
func program(name, debianPackage string) (string, error) {
	for _, candidate := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%w: %s, of the package %s: run make origin-servers", ErrMissing, name, debianPackage)
}
