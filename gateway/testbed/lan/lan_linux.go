package lan

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Interface is the name of each host's interface.
const Interface = "eth0"

// LAN is a bridge with hosts.
type LAN struct {
	hub    *Host
	bridge *netlink.Bridge
	hosts  []*Host
}

// Host is a network namespace.
type Host struct {
	namespace netns.NsHandle
	links     *netlink.Handle
	lan       *LAN
	port      netlink.Link // of the bridge
}

// Need skips a test where no LAN can be made, and fails it under CI=true.
func Need(t testing.TB) {
	t.Helper()
	l, err := New()
	switch {
	case err == nil:
		l.Close()
	case os.Getenv("CI") == "true":
		t.Fatal(err)
	default:
		t.Skip(err)
	}
}

// New makes a LAN without hosts.
func New() (*LAN, error) {
	if _, err := exec.LookPath("nsenter"); err != nil {
		return nil, errors.New("nsenter is missing (Debian package util-linux)")
	}
	hub, err := newHost()
	if err != nil {
		return nil, fmt.Errorf("root is needed, for network namespaces: %w", err)
	}
	snooping := false
	l := &LAN{hub: hub, bridge: &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "bridge", Flags: net.FlagUp}, MulticastSnooping: &snooping}}
	if err := hub.links.LinkAdd(l.bridge); err != nil {
		l.Close()
		return nil, fmt.Errorf("make a bridge: %w", err)
	}
	return l, nil
}

// onThread runs f on a thread that ends with it, whatever namespace it is in by then.
func onThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != os.Getpid() {
			done <- f()
			return
		}
		// The first thread never ends, and its namespace is what /proc shows as the process's.
		defer runtime.UnlockOSThread()
		done <- onThread(f)
	}()
	return <-done
}

func newHost() (*Host, error) {
	h := &Host{}
	return h, onThread(func() (err error) {
		if h.namespace, err = netns.New(); err != nil {
			return err
		}
		h.links, err = netlink.NewHandle(unix.NETLINK_ROUTE)
		return err
	})
}

// Add plugs in a host with these addresses, such as 10.0.0.1/24.
func (l *LAN) Add(addresses ...string) (*Host, error) {
	h, err := newHost()
	if err != nil {
		return nil, err
	}
	l.hosts = append(l.hosts, h)
	cable := netlink.NewVeth(netlink.LinkAttrs{Name: fmt.Sprint("port", len(l.hosts)), Flags: net.FlagUp, TxQLen: -1})
	cable.PeerName, cable.PeerNamespace = Interface, netlink.NsFd(h.namespace)
	h.lan, h.port = l, cable
	if err := l.hub.links.LinkAdd(cable); err != nil {
		return nil, fmt.Errorf("make a veth pair: %w", err)
	}
	var link netlink.Link
	for _, name := range []string{"lo", Interface} {
		if link, err = h.links.LinkByName(name); err != nil {
			return nil, err
		}
		if err := h.links.LinkSetUp(link); err != nil {
			return nil, err
		}
	}
	for _, text := range addresses {
		a, err := netlink.ParseAddr(text)
		if err != nil {
			return nil, err
		}
		a.Flags = unix.IFA_F_NODAD
		if err := h.links.AddrAdd(link, a); err != nil {
			return nil, err
		}
	}
	return h, h.Heal()
}

// Close lets the namespaces go.
func (l *LAN) Close() {
	for _, h := range append(l.hosts, l.hub) {
		h.links.Close()
		_ = h.namespace.Close()
	}
}

// Cut takes the host off the bridge. Its interface stays up: it learns of it by silence alone.
func (h *Host) Cut() error { return h.lan.hub.links.LinkSetNoMaster(h.port) }

// Heal puts the host on the bridge.
func (h *Host) Heal() error { return h.lan.hub.links.LinkSetMaster(h.port, h.lan.bridge) }

// Has says whether the host has an IP.
func (h *Host) Has(ip netip.Addr) (bool, error) {
	for {
		list, err := h.links.AddrList(nil, netlink.FAMILY_ALL)
		if errors.Is(err, netlink.ErrDumpInterrupted) {
			continue
		}
		for _, a := range list {
			if a.IP.Equal(ip.AsSlice()) {
				return true, nil
			}
		}
		return false, err
	}
}

// Prefix is what stands before a command that is to run on the host.
func (h *Host) Prefix() []string {
	return []string{"nsenter", fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), h.namespace)}
}

// Command returns a command that runs on the host.
func (h *Host) Command(ctx context.Context, command ...string) *exec.Cmd {
	command = append(h.Prefix(), command...)
	return exec.CommandContext(ctx, command[0], command[1:]...)
}

// Do calls f on the host: sockets that its goroutine opens are the host's.
func (h *Host) Do(f func() error) error {
	return onThread(func() error {
		if err := netns.Set(h.namespace); err != nil {
			return err
		}
		return f()
	})
}

// Dial connects from the host to an IP:PORT.
func (h *Host) Dial(ctx context.Context, to string) (conn net.Conn, err error) {
	if _, err := netip.ParseAddrPort(to); err != nil {
		return nil, err // A name would be looked up, and connected to, on other threads.
	}
	err = h.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", to)
		return err
	})
	return conn, err
}
