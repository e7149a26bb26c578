package devgroup

import (
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// wireBuffer is how much a wire carries at once.
	wireBuffer = 32 << 10
	// maxDelayed is how many pieces may be under way on a wire with a delay; then the sender waits, as it would for a real line.
	maxDelayed = 256
)

// Wire is a line between a member and those who connect to it: a proxy on loopback that can be cut or made slow or narrow. A cut wire neither takes connections nor
// keeps them.
type Wire struct {
	target    string
	listener  net.Listener
	processes func() map[string]int // of those who may connect, by their names
	running   sync.WaitGroup

	mu     sync.Mutex
	closed bool
	cut    func(from string) bool
	delay  time.Duration
	open   map[*connection]struct{}
	// bitsPerSecond is the bandwidth towards the target, 0 for any, and busy the moment until which it is taken.
	bitsPerSecond int
	busy          time.Time
}

// connection is the two sockets of a connection through a wire.
type connection struct {
	near, to net.Conn
}

func (l *connection) close() {
	_ = l.near.Close()
	_ = l.to.Close()
}

// NewWire listens on an address and leads to the target. The processes are those that can be told from each other when it is cut.
func NewWire(listen, target string, processes func() map[string]int) (*Wire, error) {
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return nil, err
	}
	w := &Wire{target: target, listener: l, processes: processes, open: make(map[*connection]struct{})}
	w.running.Go(w.accept)
	return w, nil
}

// Cut cuts the wire for those whom the function names, by the names of their processes, empty for all others; nil mends it. Connections of theirs
// break at once.
func (w *Wire) Cut(from func(from string) bool) {
	w.mu.Lock()
	w.cut = from
	open := slices.Collect(maps.Keys(w.open))
	w.mu.Unlock()
	for _, l := range open {
		if w.refuses(l.near) {
			l.close()
		}
	}
}

// refuses tells whether a connection is cut. Whose it is takes a look at the system, which a wire that is whole does not need. The look is taken
// without the mutex: who is cut off connects again and again, and would stop the wire for all others.
func (w *Wire) refuses(near net.Conn) bool {
	w.mu.Lock()
	cut := w.cut
	w.mu.Unlock()
	if cut == nil {
		return false
	}
	// Where the other end is gone, what it had sent must not get through a cut either.
	owner, err := ownerOf(near, w.processes())
	return err != nil || cut(owner)
}

// Delay lets everything that the target says arrive later by that time.
func (w *Wire) Delay(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.delay = d
}

// Narrow gives the wire a bandwidth towards the target, which all its connections share; 0 takes it away.
func (w *Wire) Narrow(bitsPerSecond int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bitsPerSecond = bitsPerSecond
}

// reserve takes the line for so many bytes, and returns how long it is until they are through.
func (w *Wire) reserve(bytes int) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.bitsPerSecond == 0 {
		return 0
	}
	wait := max(0, time.Until(w.busy)) + time.Duration(8*bytes)*time.Second/time.Duration(w.bitsPerSecond)
	w.busy = time.Now().Add(wait)
	return wait
}

// Close ends the wire and waits for its goroutines.
func (w *Wire) Close() error {
	w.mu.Lock()
	w.closed = true
	for l := range w.open {
		l.close()
	}
	w.mu.Unlock()
	err := w.listener.Close()
	w.running.Wait()
	return err
}

func (w *Wire) accept() {
	for {
		c, err := w.listener.Accept()
		if err != nil {
			return
		}
		w.running.Go(func() { w.carry(c) })
	}
}

func (w *Wire) carry(near net.Conn) {
	defer near.Close()
	to, err := net.Dial("tcp", w.target)
	if err != nil {
		return
	}
	defer to.Close()
	l := &connection{near: near, to: to}
	if !w.enter(l) {
		return
	}
	defer w.leave(l)
	if w.refuses(near) { // A cut from now on finds it among the open ones.
		return
	}
	var both sync.WaitGroup
	both.Go(func() { defer l.close(); w.pump(to, near, false) })
	both.Go(func() { defer l.close(); w.pump(near, to, true) })
	both.Wait()
}

func (w *Wire) enter(l *connection) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return false
	}
	w.open[l] = struct{}{}
	return true
}

func (w *Wire) leave(l *connection) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.open, l)
}

func (w *Wire) latency() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.delay
}

// pump carries one direction until it ends. Pieces are delayed one by one, so that the line is slow and not narrow.
func (w *Wire) pump(to, from net.Conn, delayed bool) {
	type piece struct {
		at   time.Time
		data []byte
	}
	pieces := make(chan piece, maxDelayed)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for p := range pieces {
			time.Sleep(time.Until(p.at))
			if _, err := to.Write(p.data); err != nil {
				_ = from.Close()
			}
		}
	}()
	for {
		b := make([]byte, wireBuffer)
		n, err := from.Read(b)
		if n > 0 {
			p := piece{data: b[:n]}
			if delayed {
				p.at = time.Now().Add(w.latency())
			} else {
				time.Sleep(w.reserve(n))
			}
			pieces <- p
		}
		if err != nil {
			break
		}
	}
	close(pieces)
	<-done
}
