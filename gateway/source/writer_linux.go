package source

import (
	"errors"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// giveUpAfter has the kernel abort a connection when it has retransmitted for that long, also while
// the process is stopped.
func giveUpAfter(raw syscall.RawConn, d time.Duration) error {
	var err error
	controlErr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(max(d.Milliseconds(), 1)))
	})
	return errors.Join(err, controlErr)
}

// disconnect resets a connection, which closing doesn't while the guard has a copy of the socket.
// That is what connect(2) does with AF_UNSPEC. If it fails, the connection has ended.
func disconnect(raw syscall.RawConn) {
	_ = raw.Control(func(fd uintptr) {
		none := unix.RawSockaddr{Family: unix.AF_UNSPEC}
		_, _, _ = unix.Syscall(unix.SYS_CONNECT, fd, uintptr(unsafe.Pointer(&none)), unsafe.Sizeof(none))
	})
}

// acknowledged reports whether the kernel has nothing left to send, or to send again.
func acknowledged(raw syscall.RawConn) (all bool) {
	_ = raw.Control(func(fd uintptr) {
		left, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
		all = err == nil && left == 0
	})
	return all
}
