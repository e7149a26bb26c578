package rpc

import (
	"bufio"
	"encoding/binary"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/credentials"

	"quorate/places"
)

const (
	frameHeaderBytes = 9
	// readBufferBytes is small because each connection has one. Longer frames are read past it.
	readBufferBytes = 4 << 10
	// prefixBytes stand before each message of gRPC: a flag and the length.
	prefixBytes = 5
	// pieceCost is what gRPC needs to keep a frame or a message, beside its bytes.
	pieceCost = 64
)

var errNoPlace = errors.New("rpc: no place for another connection")

// framer is the transport credentials of the gRPC port: it puts frames behind the handshake.
type framer struct {
	credentials.TransportCredentials
	intake *intake
}

// ServerHandshake implements credentials.TransportCredentials.
func (f framer) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := f.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	placed, isPlaced := raw.(*places.Conn)
	c, isOurs := info.(*connection)
	if !isPlaced || !isOurs {
		return nil, nil, errors.Join(errNoPlace, conn.Close())
	}
	c.frames = newFrames(conn, placed.Place, c.caller.holder(), f.intake)
	return c.frames, c, nil
}

// frames is a gRPC connection that tells the intake what comes for each call. gRPC itself shows
// nothing of a message before its last byte.
//
// A Read never goes beyond the end of a frame, and gRPC handles a frame before it reads the next.
// So when gRPC begins a call, the last HEADERS frame is that call's.
type frames struct {
	net.Conn
	place  *places.Place
	holder string
	intake *intake
	// calls are by their stream; the intake's mutex guards the map.
	calls map[uint32]*grpcRequest
	// paced says that the next frame waits for its caller's debt.
	paced atomic.Bool

	// These belong to the goroutine that reads.
	in         *bufio.Reader
	left       int    // of the frame, or of the preface
	opened     uint32 // the stream of the last HEADERS frame
	identified bool
	// Of a DATA frame: its stream, the bytes that are still to come before its data and of its data,
	// and what gRPC keeps with those, until that is counted.
	stream               uint32
	head, data, overhead int
}

func newFrames(conn net.Conn, place *places.Place, holder string, in *intake) *frames {
	return &frames{
		Conn: conn, place: place, holder: holder, intake: in, calls: map[uint32]*grpcRequest{},
		in: bufio.NewReaderSize(conn, readBufferBytes), left: len(http2.ClientPreface),
	}
}

// Read implements net.Conn.
func (f *frames) Read(b []byte) (int, error) {
	if f.left == 0 {
		if err := f.next(); err != nil {
			return 0, err
		}
	}
	n, err := f.in.Read(b[:min(len(b), f.left)])
	f.left -= n
	head := min(n, f.head)
	f.head -= head
	if data := min(n-head, f.data); data > 0 {
		f.data -= data
		f.arrive(b[head : head+data])
	}
	return n, err
}

// next looks at the frame that is read next.
func (f *frames) next() error {
	header, err := f.in.Peek(frameHeaderBytes)
	if err != nil {
		return err
	}
	if f.paced.Swap(false) {
		f.intake.mu.Lock()
		pause := f.intake.pause(f.holder)
		f.intake.mu.Unlock()
		time.Sleep(pause)
	}
	// Not at the handshake: dev has none, and one that says nothing is a stranger there too.
	if !f.identified {
		if f.identified = f.place.Identify(f.holder); !f.identified {
			return errNoPlace
		}
	}
	length := int(binary.BigEndian.Uint32(header) >> 8)
	kind, flags := http2.FrameType(header[3]), http2.Flags(header[4])
	stream := binary.BigEndian.Uint32(header[5:]) &^ (1 << 31)
	switch {
	case kind == http2.FrameHeaders:
		f.opened = stream
	case kind == http2.FrameData && length > 0:
		f.stream, f.head, f.data = stream, frameHeaderBytes, length
		if flags.Has(http2.FlagDataPadded) {
			if header, err = f.in.Peek(frameHeaderBytes + 1); err != nil {
				return err
			}
			f.head, f.data = f.head+1, max(0, length-1-int(header[frameHeaderBytes]))
		}
		f.overhead = length - f.data + pieceCost
	}
	f.left = frameHeaderBytes + length
	return nil
}

// arrive counts data of the current frame.
func (f *frames) arrive(data []byte) {
	f.place.Touch()
	f.intake.mu.Lock()
	defer f.intake.mu.Unlock()
	if r := f.calls[f.stream]; r != nil {
		f.intake.grow(&r.request, len(data), r.messages.add(data, f.overhead))
		r.settle()
		if r.counted() > 0 {
			f.paced.Store(true)
		}
	}
	f.overhead = 0
}

// messages finds the ends of the messages of one call, and remembers what each costs.
type messages struct {
	// costs are those of the complete messages that are still held, oldest first. The last unread
	// of them the service has not taken yet.
	costs  []int
	unread int
	// partial is the cost of the message that is coming, of which prefix bytes of the prefix have
	// come, and after that all but left.
	partial, prefix int
	left            uint32
}

// add takes the next bytes of the call, and returns what they cost with an overhead.
func (m *messages) add(data []byte, overhead int) (cost int) {
	cost = len(data) + overhead
	m.partial += overhead
	for len(data) > 0 {
		n := 1
		if m.prefix == prefixBytes {
			n = int(min(uint32(len(data)), m.left))
			m.left -= uint32(n)
		} else {
			// The flag is shifted out by the four bytes of the length.
			m.left = m.left<<8 | uint32(data[0])
			m.prefix++
		}
		data, m.partial = data[n:], m.partial+n
		if m.prefix == prefixBytes && m.left == 0 {
			m.costs = append(m.costs, m.partial+pieceCost)
			cost += pieceCost
			m.unread++
			m.partial, m.prefix = 0, 0
		}
	}
	return cost
}

// drop forgets the oldest message that the service has taken, if any, and returns its cost.
func (m *messages) drop() int {
	if len(m.costs) <= m.unread {
		return 0
	}
	cost := m.costs[0]
	if len(m.costs) == 1 {
		m.costs = m.costs[:0]
	} else {
		m.costs = m.costs[1:]
	}
	return cost
}
