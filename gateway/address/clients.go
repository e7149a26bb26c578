package address

import (
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
)

// clients are the connections at the address.
type clients struct {
	guard   Guard
	changed func()
	ip      atomic.Pointer[netip.Addr]

	mu  sync.Mutex
	all map[*client]struct{} // nil while the address is not held
}

// client is a connection of which the guard has a copy.
type client struct {
	*net.TCPConn
	clients *clients
	release func()
}

type listener struct {
	net.Listener
	clients *clients
}

func (l listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		tcp, ok := conn.(*net.TCPConn)
		ip := l.clients.ip.Load()
		if !ok || ip == nil || endOf(tcp.LocalAddr()).Addr() != *ip {
			return conn, err
		}
		if c := l.clients.admit(tcp); c != nil {
			return c, nil
		}
		// It has waited in the kernel's queue since before the address went.
		_ = tcp.SetLinger(0)
		_ = tcp.Close()
	}
}

// endOf returns an end of a TCP connection, the same by a listener of either family.
func endOf(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	end := tcp.AddrPort()
	return netip.AddrPortFrom(end.Addr().Unmap().WithZone(""), end.Port())
}

func (s *clients) at(ip netip.Addr) { s.ip.Store(&ip) }

func (s *clients) open() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[*client]struct{}{}
	}
}

func (s *clients) admit(tcp *net.TCPConn) *client {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		return nil
	}
	c := &client{TCPConn: tcp, clients: s, release: s.guard.HoldClient(tcp)}
	s.all[c] = struct{}{}
	s.changed()
	return c
}

// shut silences all connections, calls remove, and closes them. The guard's copies keep the clients
// from seeing that before the address has moved.
func (s *clients) shut(remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.all {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { _ = Mute(int(fd)) }) // Closing is what is left then.
		}
	}
	remove()
	for c := range s.all {
		_ = c.SetLinger(0)
		_ = c.TCPConn.Close()
	}
	s.all = nil
}

func (s *clients) list() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]string, 0, len(s.all))
	for c := range s.all {
		list = append(list, endOf(c.RemoteAddr()).String())
	}
	return list
}

// Close closes the guard's copy too.
func (c *client) Close() error {
	s := c.clients
	s.mu.Lock()
	if _, ok := s.all[c]; ok {
		delete(s.all, c)
		c.release()
		s.changed()
	}
	s.mu.Unlock()
	return c.TCPConn.Close()
}
