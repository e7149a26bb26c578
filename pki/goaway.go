package pki

import (
	"context"
	"net"
	"sync"
)

// goAway is the HTTP/2 frame that asks a client to open no more streams on a connection, and lets
// those that are open go on (RFC 9113 §6.8): the highest stream id, and NO_ERROR.
const goAway = "\x00\x00\x08\x07\x00\x00\x00\x00\x00" + "\x7f\xff\xff\xff" + "\x00\x00\x00\x00"

// What frames needs to know of HTTP/2 (RFC 9113 §4.1, §6.10).
const (
	frameHeaderBytes  = 9
	frameHeaders      = 0x1
	frameContinuation = 0x9
	flagEndHeaders    = 0x4
)

// Draining returns secured, the TLS connection over c, for gRPC. Once c is retiring, its client
// gets a GOAWAY and moves to a new connection without a call failing. gRPC itself can do that only
// for all of a server's connections at once, or by their age.
func (c *Conn) Draining(secured net.Conn) net.Conn {
	if c.use == DialledMember {
		return &drainingClient{Conn: secured, under: c}
	}
	server := &drainingServer{Conn: secured, under: c}
	context.AfterFunc(c.retiring, func() { _, _ = server.Write(nil) })
	return server
}

// frames follows what an HTTP/2 server sends, to find a place for the one GOAWAY.
type frames struct {
	header       [frameHeaderBytes]byte
	filled, left int
	// open says that another frame may follow the last: it is not the first, nor amid headers.
	open, told bool
}

func (f *frames) pass(b []byte) {
	for len(b) > 0 {
		if f.left > 0 {
			n := min(f.left, len(b))
			f.left, b = f.left-n, b[n:]
			continue
		}
		n := copy(f.header[f.filled:], b)
		if f.filled, b = f.filled+n, b[n:]; f.filled == frameHeaderBytes {
			kind, flags := f.header[3], f.header[4]
			f.filled, f.left = 0, int(f.header[0])<<16|int(f.header[1])<<8|int(f.header[2])
			f.open = kind != frameHeaders && kind != frameContinuation || flags&flagEndHeaders != 0
		}
	}
}

func (f *frames) hasRoom() bool { return f.open && f.filled+f.left == 0 }

// due says that the GOAWAY is to be put here. A refused caller gets none: he is to hear why.
func (f *frames) due(c *Conn) bool {
	if f.told || !f.hasRoom() || !c.Retiring() || c.Refusal() != nil {
		return false
	}
	f.told = true
	return true
}

type drainingServer struct {
	net.Conn
	under *Conn

	mu   sync.Mutex
	sent frames
}

// Write implements net.Conn.
func (s *drainingServer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.Conn.Write(b)
	if s.sent.pass(b[:n]); err == nil && s.sent.due(s.under) {
		_, err = s.Conn.Write([]byte(goAway))
	}
	return n, err
}

// drainingClient reads the GOAWAY after the server's next frame: an idle connection has no calls
// that could fail.
type drainingClient struct {
	net.Conn
	under    *Conn
	received frames
	rest     string
}

// Read implements net.Conn.
func (c *drainingClient) Read(b []byte) (int, error) {
	if c.received.due(c.under) {
		c.rest = goAway
	}
	if c.rest != "" {
		n := copy(b, c.rest)
		c.rest = c.rest[n:]
		return n, nil
	}
	n, err := c.Conn.Read(b)
	c.received.pass(b[:n])
	return n, err
}
