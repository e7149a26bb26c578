package guard

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/gateway/testbed/lan"
	"quorate/testkit"
)

// family is a subnet, and where its members listen: "" is everywhere.
type family struct {
	name, subnet, bits string
	everywhere         bool
}

var (
	ipv4     = family{"IPv4 at one IP", "10.77.0.", "/24", false}
	families = []family{ipv4, {"IPv4 everywhere", "10.77.0.", "/24", true}, {"IPv6 at one IP", "fd77::", "/64", false}, {"IPv6 everywhere", "fd77::", "/64", true}}
)

// site is two servers and a client.
type site struct {
	*testing.T
	family
	hosts  [3]*lan.Host
	shared netip.Addr
}

type server struct {
	*site
	host *lan.Host
	ip   string
	cmd  *exec.Cmd
	in   io.Writer
	log  string
}

func newSite(t *testing.T, f family) *site {
	t.Parallel()
	lan.Need(t)
	s := &site{T: t, family: f, shared: netip.MustParseAddr(f.subnet + "50")}
	l, err := lan.New()
	s.check(err)
	t.Cleanup(l.Close)
	for i := range s.hosts {
		s.hosts[i], err = l.Add(fmt.Sprint(f.subnet, i+1, f.bits))
		s.check(err)
	}
	return s
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// start starts server 1 or 2.
func (s *site) start(n int, prefix ...string) *server {
	v := &server{site: s, host: s.hosts[n-1], ip: fmt.Sprint(s.subnet, n), log: filepath.Join(s.TempDir(), "log")}
	listening := v.ip
	if s.everywhere {
		listening = ""
	}
	v.cmd = v.host.Command(s.Context(), append(prefix, os.Args[0], v.ip, fmt.Sprint(s.subnet, 3-n), listening, s.shared.String()+s.bits, "as-member")...)
	log, err := os.Create(v.log)
	s.check(err)
	defer log.Close()
	v.cmd.Stdout, v.cmd.Stderr = log, log
	v.in, err = v.cmd.StdinPipe()
	s.check(errors.Join(err, v.cmd.Start()))
	s.Cleanup(func() {
		_ = v.cmd.Wait()
		if s.Failed() {
			s.Logf("%s said:\n%s", v.ip, v.said())
		}
	})
	v.says("ready")
	return v
}

func (v *server) said() string {
	text, _ := os.ReadFile(v.log)
	return string(text)
}

func (v *server) says(text string) {
	v.Helper()
	testkit.Eventually(v, v.ip+" says "+text, func() bool { return strings.Contains(v.said(), text) })
}

// saysAgain waits until it has said a text so many times more.
func (v *server) saysAgain(text string, times int, after func()) {
	v.Helper()
	before := strings.Count(v.said(), text)
	after()
	testkit.Eventually(v, v.ip+" says "+text, func() bool { return strings.Count(v.said(), text) >= before+times })
}

func (v *server) do(command string) {
	v.Helper()
	v.saysAgain("done "+command, 1, func() { _, _ = fmt.Fprintln(v.in, command) })
}

func (v *server) holds() bool {
	has, err := v.host.Has(v.shared)
	v.check(err)
	return has
}

func (v *server) guard() (pid int) {
	v.do("guard")
	said := v.said()
	pid, err := strconv.Atoi(strings.Fields(said[strings.LastIndex(said, "pid ")+4:])[0])
	v.check(err)
	return pid
}

// client connects to the address, and must be answered by this server.
func (v *server) client() net.Conn {
	v.Helper()
	conn, err := v.hosts[2].Dial(v.Context(), net.JoinHostPort(v.shared.String(), clientPort))
	v.check(err)
	v.Cleanup(func() { conn.Close() })
	if line, err := bufio.NewReader(conn).ReadString('\n'); line != v.ip+"\n" {
		v.Fatalf("the client got %q, %v; want %s", line, err, v.ip)
	}
	return conn
}

// isReset waits for the reset of a connection, on which this end sends nothing.
func (s *site) isReset(conn net.Conn) {
	s.Helper()
	s.check(conn.SetReadDeadline(time.Now().Add(20 * time.Second)))
	if _, err := io.Copy(io.Discard, conn); !errors.Is(err, syscall.ECONNRESET) {
		s.Fatalf("the connection ended with %v; want a reset", err)
	}
}

// long is a right that outlasts a test, and so does the lifetime of its address.
const long = "right 1h"

func TestAddressMovesAndTheNewHolderResetsClients(t *testing.T) {
	for _, f := range families {
		t.Run(f.name, func(t *testing.T) {
			s := newSite(t, f)
			first, second := s.start(1), s.start(2)
			first.do(long)
			conn := first.client()
			second.saysAgain("told", 2, func() {})
			s.check(first.host.Cut()) // So the reset is not its own.
			if first.do("right 0"); first.holds() {
				t.Fatal("the address outlives the right")
			}
			second.do(long)
			s.isReset(conn)
			second.client()
		})
	}
}

func TestGuardActsForAMemberThatDiesOrHangs(t *testing.T) {
	for _, f := range []family{ipv4, families[3]} {
		for signal, right := range map[syscall.Signal]string{syscall.SIGKILL: long, syscall.SIGSTOP: "right " + lease.String()} {
			t.Run(f.name+" "+signal.String(), func(t *testing.T) {
				s := newSite(t, f)
				first, second := s.start(1), s.start(2)
				var source net.Listener
				s.check(s.hosts[2].Do(func() (err error) { source, err = net.Listen("tcp", ":4850"); return err }))
				defer source.Close()
				second.saysAgain("told", 2, func() { first.do(right) })
				first.do("connect " + net.JoinHostPort(s.subnet+"3", "4850"))
				writes, err := source.Accept()
				s.check(err)
				defer writes.Close()
				conn := first.client()
				s.check(first.cmd.Process.Signal(signal))
				s.isReset(writes)
				if s.isReset(conn); first.holds() {
					t.Error("the client saw the end before the address was gone")
				}
				if signal == syscall.SIGKILL {
					second.says("heard secret of " + first.ip + " true")
				} else if strings.Contains(second.said(), "heard") {
					t.Error("a farewell of a member that lives")
				}
			})
		}
	}
}

func TestGuardThatDiesIsStartedAgainAndKnowsAll(t *testing.T) {
	s := newSite(t, ipv4)
	first, second := s.start(1), s.start(2)
	first.do(long)
	conn := first.client()
	former := first.guard()
	s.check(syscall.Kill(former, syscall.SIGKILL))
	testkit.Eventually(t, "there is another guard", func() bool { return first.guard() != former })
	if strings.Contains(second.said(), "heard") || !first.holds() {
		t.Fatal("the guard's death was taken for the member's")
	}
	s.check(first.cmd.Process.Kill())
	second.says("heard secret of " + first.ip)
	if s.isReset(conn); first.holds() {
		t.Error("the address outlives the member")
	}
}

func TestAddressOfAMemberThatDiedWithItsGuard(t *testing.T) {
	for name, right := range map[string]string{"ends with its lifetime": "right 3s", "is removed at the next start": long} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, ipv4)
			first := s.start(1)
			first.do(right)
			guard := first.guard()
			s.check(errors.Join(syscall.Kill(guard, syscall.SIGSTOP), first.cmd.Process.Signal(syscall.SIGSTOP)))
			s.check(errors.Join(syscall.Kill(guard, syscall.SIGKILL), first.cmd.Process.Kill()))
			_ = first.cmd.Wait()
			if right == long {
				if !first.holds() {
					t.Fatal("somebody has removed it")
				}
				s.start(1)
			}
			testkit.Eventually(t, "the address is gone", func() bool { return !first.holds() })
		})
	}
}

func TestMemberThatStopsLeavesNeitherAddressNorGuard(t *testing.T) {
	first := newSite(t, ipv4).start(1)
	first.do(long)
	conn, guard := first.client(), first.guard()
	if first.do("stop"); first.holds() || syscall.Kill(guard, 0) == nil {
		t.Error("the address or the guard is still there")
	}
	first.isReset(conn)
}

func TestAddressThatCannotBeHeldIsExplained(t *testing.T) {
	for _, capability := range []string{"NET_ADMIN", "NET_RAW"} {
		t.Run(capability, func(t *testing.T) {
			drop := "-" + strings.ToLower(capability)
			first := newSite(t, ipv4).start(1, "setpriv", "--bounding-set", drop, "--inh-caps", drop)
			first.do(long)
			first.says("the member needs CAP_" + capability)
		})
	}
	t.Run("the machine's own", func(t *testing.T) {
		s := newSite(t, families[1])
		s.shared = netip.MustParseAddr(s.subnet + "1")
		first := s.start(1)
		first.do(long)
		first.says("is this machine's own")
		if first.do("stop"); !first.holds() {
			t.Error("it was removed")
		}
	})
}
