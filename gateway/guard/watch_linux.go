package guard

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"quorate/gateway/address"
)

const (
	// moveTime is how long clients are left to wait for the address to move. A client that sees its
	// connection end before that, and connects at once, loses its SYN and waits a second for the
	// next. The new holder ends the wait as soon as it has the address.
	moveTime = 200 * time.Millisecond
	// lapseTime is that where the right has run out: the leader adds its margin for clocks, and may
	// have to be elected first.
	lapseTime = 1500 * time.Millisecond
	// maxOrder bounds a message, in bytes.
	maxOrder = 16 << 10
)

type copied struct {
	fd     int
	client bool
}

// watch is the state of the process.
type watch struct {
	logger  *slog.Logger
	will    Will
	right   order
	sockets map[uint64]copied
	letting sync.WaitGroup
}

// Run is the guard's process, with its standard input. It returns when the member has died or has
// told it to.
func Run(in *os.File, logger *slog.Logger) error {
	// Who stops a service signals all its processes, and the guard has to be the last.
	signal.Ignore(unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGPIPE, unix.SIGTTOU)
	line, err := lineOf(in)
	if err != nil {
		return err
	}
	defer func() { _ = line.Close() }()
	w := &watch{logger: logger, sockets: map[uint64]copied{}}
	defer w.letting.Wait()
	text, rights := make([]byte, maxOrder), make([]byte, unix.CmsgSpace(4))
	for {
		o, fd, err := w.receive(line, text, rights)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			w.fence(lapseTime)
		case errors.Is(err, io.EOF):
			if had := w.right.Until != 0; w.fence(moveTime) && had {
				w.will.send(logger)
			}
			return nil
		case err != nil:
			return err // The member lives, and starts another.
		case o.Quit:
			return nil
		default:
			w.obey(o, fd)
		}
	}
}

// receive waits for an order until the right ends. The socket that came with it is -1 if none did.
func (w *watch) receive(line *net.UnixConn, text, rights []byte) (o order, fd int, err error) {
	var deadline time.Time
	if w.right.Until != 0 {
		// A guard that was held up reads first whether the right was renewed meanwhile.
		deadline = time.Now().Add(max(w.right.Until-monotonic(), time.Millisecond))
	}
	if err := line.SetReadDeadline(deadline); err != nil {
		return o, -1, err
	}
	n, rightsLength, _, _, err := line.ReadMsgUnix(text, rights)
	if err != nil {
		return o, -1, err
	}
	fd = -1
	if messages, _ := unix.ParseSocketControlMessage(rights[:rightsLength]); len(messages) == 1 {
		if fds, _ := unix.ParseUnixRights(&messages[0]); len(fds) == 1 {
			fd = fds[0]
		}
	}
	if err := json.Unmarshal(text[:n], &o); err != nil {
		return o, -1, fmt.Errorf("an order of the member: %w", err)
	}
	return o, fd, nil
}

func (w *watch) obey(o order, fd int) {
	switch {
	case o.Will != nil:
		w.will = *o.Will
	case o.Until != 0:
		w.right = o
	case o.Hold != 0 && fd >= 0:
		w.sockets[o.Hold] = copied{fd, o.Client}
	case o.Drop != 0:
		if s, ok := w.sockets[o.Drop]; ok {
			_ = unix.Close(s.fd)
			delete(w.sockets, o.Drop)
		}
	case o.End:
		w.right = order{} // The member has removed the address, and may have it again by now.
		w.fence(moveTime)
	}
}

// fence ends all that the member does by its right, and says whether it could.
func (w *watch) fence(move time.Duration) bool {
	var clients []int
	for _, s := range w.sockets {
		if s.client {
			_ = address.Mute(s.fd) // The reset is what is left then.
			clients = append(clients, s.fd)
		} else {
			reset(s.fd)
		}
	}
	clear(w.sockets)
	var err error
	if a := w.right.Address; !a.IsZero() {
		if err = a.Remove(); err != nil {
			w.logger.Error("the guard can't remove the set's address, which stays until its lifetime ends", "error", err)
		}
	}
	w.right = order{}
	if len(clients) > 0 {
		w.letting.Go(func() { letGo(clients, move) })
	}
	return err == nil
}

// letGo resets the connections of clients that no new holder has reset by then.
func letGo(clients []int, move time.Duration) {
	time.Sleep(move)
	for _, fd := range clients {
		// The reset comes from an address that this machine no longer has.
		_ = unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_TRANSPARENT, 1)
		_ = unix.BindToDevice(fd, "")
		reset(fd)
	}
}

// reset aborts a connection for all who have its socket, which closing a copy would not: to connect
// to no address is Linux's way to do that.
func reset(fd int) {
	nowhere := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	_, _, _ = unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&nowhere)), unsafe.Sizeof(nowhere)) //nolint:gosec // x/sys has no such address.
	_ = unix.Close(fd)
}

// farewells are the pauses before each time that the secret is sent: datagrams get lost.
var farewells = []time.Duration{0, 20 * time.Millisecond, 100 * time.Millisecond}

func (w Will) send(logger *slog.Logger) {
	var sending sync.WaitGroup
	defer sending.Wait()
	for _, heir := range w.Heirs {
		sending.Go(func() {
			conn, err := net.DialTimeout("udp", heir, time.Second)
			if err != nil {
				logger.Warn("a server is not told that the member has died", "server", heir, "error", err)
				return
			}
			defer conn.Close()
			for _, pause := range farewells {
				time.Sleep(pause)
				_, _ = conn.Write(w.Secret) // Without it the lease runs out.
			}
		})
	}
}
