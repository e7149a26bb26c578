package blind

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"quorate/gateway/testbed/lan"
)

// lookInterval is between two looks at who has the address.
const lookInterval = 5 * time.Millisecond

// watch looks at the servers' interfaces, and at what comes from the address to the clients'.
type watch struct {
	cancel  context.CancelFunc
	frames  *os.File
	running sync.WaitGroup

	mu    sync.Mutex
	seen  Tally
	since time.Time // when the Backup last got the address
	err   error
}

// stream is a connection as the clients' interface sees it.
type stream struct {
	server [8]byte // its hardware address
	port   uint16  // the client's
}

func startWatch(desk, primary, backup *lan.Host) (*watch, error) {
	w := &watch{}
	if err := desk.Do(func() error {
		ip := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP))
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, int(ip))
		w.frames = os.NewFile(uintptr(fd), "frames")
		return err
	}); err != nil {
		return nil, err
	}
	var ctx context.Context
	ctx, w.cancel = context.WithCancel(context.Background())
	w.running.Go(func() { w.lookAtHolders(ctx, primary, backup) })
	w.running.Go(w.lookAtFrames)
	return w, nil
}

func (w *watch) stop() {
	w.cancel()
	_ = w.frames.Close()
	w.running.Wait()
}

func (w *watch) lookAtHolders(ctx context.Context, primary, backup *lan.Host) {
	for had := false; ctx.Err() == nil; time.Sleep(lookInterval) {
		// The Primary before and after, since the address may move between two looks.
		before, err1 := primary.Has(shared)
		has, err2 := backup.Has(shared)
		after, err3 := primary.Has(shared)
		w.mu.Lock()
		w.err = cmp.Or(w.err, errors.Join(err1, err2, err3))
		w.seen.Looks++
		if before && has && after {
			w.seen.TwoHolders++
		}
		if has && !had {
			w.since = time.Now()
		}
		w.mu.Unlock()
		had = has
	}
}

// lookAtFrames counts in turns: one begins when a new connection has data from another server than
// the one before. Data of a connection of an earlier turn has crossed.
func (w *watch) lookAtFrames() {
	raw, err := w.frames.SyscallConn()
	if err != nil {
		return
	}
	turns, turn, server := map[stream]int{}, 0, [8]byte{}
	packet := make([]byte, 40) // The headers of IPv4 and TCP, without options.
	_ = raw.Read(func(fd uintptr) bool {
		for {
			n, from, err := unix.Recvfrom(int(fd), packet, 0)
			link, ok := from.(*unix.SockaddrLinklayer)
			if err != nil || !ok {
				return false // Until it is closed.
			}
			if n < len(packet) || packet[9] != unix.IPPROTO_TCP || netip.AddrFrom4([4]byte(packet[12:])) != shared {
				continue
			}
			s := stream{link.Addr, binary.BigEndian.Uint16(packet[22:])}
			const syn = 0x02
			if packet[33]&syn != 0 {
				delete(turns, s) // The port is used again.
			}
			if data := int(binary.BigEndian.Uint16(packet[2:])) - 20 - int(packet[32]>>4)*4; data == 0 {
				continue
			}
			if turns[s] == 0 {
				if s.server != server {
					turn, server = turn+1, s.server
				}
				turns[s] = turn
			}
			w.mu.Lock()
			w.seen.Segments++
			if turns[s] < turn {
				w.seen.Crossed++
			}
			w.mu.Unlock()
		}
	})
}

func (w *watch) backupSince() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.since
}

func (w *watch) tally() (Tally, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen, w.err
}
