package source

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// socket is the connection of a Writer. Each system call that sends comes straight after a look at
// the fence, so nothing waits behind that look but in the kernel; and Close takes it from there.
//
// It hides the descriptor, so that nobody writes past it.
type socket struct {
	net.Conn
	raw  syscall.RawConn
	open func() bool
	// shut says that the fence was found shut, which is for good.
	shut atomic.Bool
	// idle says that all requests are answered and none follows, so the session may say goodbye.
	idle  atomic.Bool
	abort func() error
}

func newSocket(tcp *net.TCPConn, fence Fence) (*socket, error) {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil, err
	}
	// Without lingering, the kernel also drops what it has when the process is killed.
	if err := errors.Join(tcp.SetLinger(0), giveUpAfter(raw, fence.WriteTime/2)); err != nil {
		return nil, err
	}
	release := func() {}
	if fence.Guard != nil {
		release = fence.Guard(tcp)
	}
	return &socket{Conn: tcp, raw: raw, open: fence.Open, abort: sync.OnceValue(func() error {
		defer release()
		disconnect(raw)
		return tcp.Close()
	})}, nil
}

// Write sends as long as the fence is open, and else aborts the connection. A source carries out no
// request of which it has only a part.
func (s *socket) Write(b []byte) (sent int, err error) {
	waitErr := s.raw.Write(func(fd uintptr) (done bool) {
		for sent < len(b) && err == nil {
			if !s.idle.Load() && (s.shut.Load() || !s.open()) {
				err = errShut
				break
			}
			n, failed := syscall.Write(int(fd), b[sent:])
			switch {
			case failed == nil:
				sent += n
			case errors.Is(failed, syscall.EAGAIN):
				return false
			case !errors.Is(failed, syscall.EINTR):
				err = failed
			}
		}
		return true
	})
	if err = errors.Join(err, waitErr); err != nil {
		_ = s.Close()
	}
	return sent, err
}

// Close aborts the connection with a reset (RFC 9293 §3.10.5).
func (s *socket) Close() error { return s.abort() }

// delivered reports whether the source's machine is known to have all that was sent.
func (s *socket) delivered() bool { return acknowledged(s.raw) }
