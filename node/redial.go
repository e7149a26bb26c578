package node

import (
	"crypto/tls"
	"net"
	"sync"
	"time"

	"quorate/pki"
)

// underTLS returns what watches the certificate at the other end of a connection; nil in dev.
func underTLS(conn net.Conn) *pki.Conn {
	if secured, ok := conn.(*tls.Conn); ok {
		tracked, _ := secured.NetConn().(*pki.Conn)
		return tracked
	}
	return nil
}

// draining lets the calls of the peer service move to a new connection before this one's
// certificates end.
func draining(conn net.Conn) net.Conn {
	if tracked := underTLS(conn); tracked != nil {
		return tracked.Draining(conn)
	}
	return conn
}

// redialling is a connection in raft's pool, which is replaced between two exchanges when its
// certificates end. Were it just closed, each connection of the pool would cost a heartbeat, to all
// followers at once.
type redialling struct {
	dial func() (net.Conn, error)

	mu     sync.Mutex
	conn   net.Conn
	closed bool
}

// refresh is called before an exchange. Where no new connection can be had, the old one stays.
func (r *redialling) refresh() {
	old := r.current()
	if !underTLS(old).Retiring() {
		return
	}
	fresh, err := r.dial()
	if err != nil {
		return
	}
	r.mu.Lock()
	if r.closed {
		old = fresh
	} else {
		r.conn = fresh
	}
	r.mu.Unlock()
	_ = old.Close()
}

func (r *redialling) current() net.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.conn
}

func (r *redialling) Close() error {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	return r.current().Close()
}

func (r *redialling) Read(b []byte) (int, error)         { return r.current().Read(b) }
func (r *redialling) Write(b []byte) (int, error)        { return r.current().Write(b) }
func (r *redialling) LocalAddr() net.Addr                { return r.current().LocalAddr() }
func (r *redialling) RemoteAddr() net.Addr               { return r.current().RemoteAddr() }
func (r *redialling) SetDeadline(t time.Time) error      { return r.current().SetDeadline(t) }
func (r *redialling) SetReadDeadline(t time.Time) error  { return r.current().SetReadDeadline(t) }
func (r *redialling) SetWriteDeadline(t time.Time) error { return r.current().SetWriteDeadline(t) }
