package node

import (
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft's transport gives an exchange a fixed time, whatever the line, and waits for ever for the rest of a request. The connections here time out when
// nothing moves instead.

const (
	// minBytesPerSecond is the slowest line that is waited for. What was written may lie in the buffers of the kernel or a proxy, where its progress
	// can't be seen: so each byte earns its time at this rate.
	minBytesPerSecond = 16 << 10
	// maxDrain bounds what can be earned, and with it the time that a member has to restore a snapshot.
	maxDrain = 10 * time.Minute
	// entryDrain bounds what is left of it after an answer: the time of the largest entry, which may be the next in a pipeline.
	entryDrain = (1 << 20) / minBytesPerSecond * time.Second
	// stallTimeout is the silence after which a snapshot, or any request that has begun to arrive, is given up.
	stallTimeout = 10 * time.Second
	// writeBytes is how much is written at a time. Each write has the time-out anew.
	writeBytes = 64 << 10
)

// outbound is a connection that raft dialled. A read or write may outlast its time-out while what was written can still be on its way and the member
// answers on some connection, as it does to heartbeats. Timers stand for deadlines, since TLS can't go on after a write that timed out.
type outbound struct {
	net.Conn
	stream *stream
	target raft.ServerAddress
	// rpc is Timing.RPC.
	rpc time.Duration

	mu      sync.Mutex
	timeout time.Duration
	// drained is when all that was written has arrived, on the slowest line, and heard when something was last read.
	drained, heard time.Time
	read, write    pendingCall
}

// pendingCall is a read or a write that has not returned; since is zero when there is none.
type pendingCall struct {
	since time.Time
	timer *time.Timer
}

func (s *stream) outbound(conn net.Conn, target raft.ServerAddress, timeout time.Duration) *outbound {
	return &outbound{Conn: conn, stream: s, target: target, rpc: timeout, timeout: timeout}
}

// SetDeadline implements net.Conn. Raft begins each plain exchange with it, and gives a large snapshot more than Timing.RPC.
func (c *outbound) SetDeadline(t time.Time) error {
	if pooled, ok := c.Conn.(*redialling); ok {
		pooled.refresh()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeout, c.drained = max(c.rpc, min(time.Until(t), stallTimeout)), time.Time{}
	return nil
}

// SetReadDeadline implements net.Conn, for raft's pipeline: every read has that time-out anyway.
func (c *outbound) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline implements net.Conn in the same way.
func (c *outbound) SetWriteDeadline(time.Time) error { return nil }

func (c *outbound) Read(b []byte) (int, error) {
	c.begin(&c.read, 0)
	n, err := c.Conn.Read(b)
	c.end(&c.read, n > 0)
	return n, err
}

func (c *outbound) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		n := min(len(b)-written, writeBytes)
		c.begin(&c.write, n)
		n, err = c.Conn.Write(b[written : written+n])
		c.end(&c.write, false)
		written += n
	}
	return written, err
}

func (c *outbound) begin(call *pendingCall, writes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.drained = now.Add(min(max(0, c.drained.Sub(now))+time.Duration(writes)*time.Second/minBytesPerSecond, maxDrain))
	if call.since = now; call.timer == nil {
		call.timer = time.AfterFunc(c.timeout, func() { c.expire(call) })
	} else {
		call.timer.Reset(c.timeout)
	}
}

func (c *outbound) end(call *pendingCall, heard bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	call.since = time.Time{}
	call.timer.Stop()
	if heard {
		c.heard = time.Now()
		c.drained = c.heard.Add(min(c.drained.Sub(c.heard), entryDrain))
	}
}

// expire makes a call time out, or gives it more time.
func (c *outbound) expire(call *pendingCall) {
	heard := c.stream.lastHeard(c.target)
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.since.IsZero() {
		return
	}
	if idle := min(time.Since(call.since), max(time.Since(heard), time.Since(c.drained))); idle < c.timeout {
		call.timer.Reset(c.timeout - idle)
		return
	}
	_ = c.Conn.SetDeadline(time.Now())
}

// lastHeard returns when a member last answered on any connection.
func (s *stream) lastHeard(target raft.ServerAddress) (last time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for tracked := range s.open {
		if c, ok := tracked.Conn.(*outbound); ok && c.target == target {
			c.mu.Lock()
			if c.heard.After(last) {
				last = c.heard
			}
			c.mu.Unlock()
		}
	}
	return last
}

// inbound is a connection that raft accepted, on which it reads and answers in turn. It may be idle for any time, but not within a request: a member
// that waits for the rest of a snapshot neither votes nor takes entries.
type inbound struct {
	net.Conn
	// begun says that something was read since the last answer.
	begun bool
}

func (c *inbound) Read(b []byte) (int, error) {
	if c.begun {
		_ = c.SetReadDeadline(time.Now().Add(stallTimeout))
		defer func() { _ = c.SetReadDeadline(time.Time{}) }()
	}
	n, err := c.Conn.Read(b)
	if c.begun = true; err != nil {
		// Raft reads on after a snapshot that failed, and would take a late rest of it for a request.
		_ = c.Close()
	}
	return n, err
}

func (c *inbound) Write(b []byte) (int, error) {
	c.begun = false
	return c.Conn.Write(b)
}
