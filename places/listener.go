package places

import (
	"net"
	"sync"
	"time"
)

// Setting up thousands of connections at once would take the processors from those who are served.
// So those of an address that has a crowd already stand in line, and others pass them. While its
// connections only push out each other, which could go on for ever, the line moves more slowly.
const (
	crowd        = 256
	crowdPause   = 500 * time.Microsecond
	replacePause = 10 * time.Millisecond
	crowdWaiting = 8192
)

// crowded says whether the address of a new connection has a crowd.
func (t *Table) crowded(conn net.Conn) bool {
	host := hostOf(conn.RemoteAddr())
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.addresses[host]
	return h != nil && h.known+h.strangers.Len() >= crowd
}

// pauseAfter returns how long the line stands still after a connection has left it.
func (t *Table) pauseAfter(conn net.Conn) time.Duration {
	host := hostOf(conn.RemoteAddr())
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.addresses[host]; h != nil && h.pushedOut {
		h.pushedOut = false
		return replacePause
	}
	return crowdPause
}

// Listen returns a listener that never stops accepting. Its connections are of type *Conn.
func (t *Table) Listen(inner net.Listener) net.Listener {
	l := &listener{Listener: inner, table: t, next: make(chan accepted), line: make(chan net.Conn, crowdWaiting), closed: make(chan struct{})}
	l.running.Go(l.receive)
	l.running.Go(l.letIn)
	return l
}

type listener struct {
	net.Listener
	table   *Table
	next    chan accepted
	line    chan net.Conn
	closed  chan struct{}
	closing sync.Once
	running sync.WaitGroup
}

type accepted struct {
	conn net.Conn
	err  error
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case a := <-l.next:
		if a.err != nil {
			return nil, a.err
		}
		return &Conn{Conn: a.conn, Place: l.table.Admit(a.conn)}, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.closing.Do(func() { close(l.closed) })
	err := l.Listener.Close()
	l.running.Wait()
	return err
}

// pass hands something to Accept, and reports whether the listener is still open.
func (l *listener) pass(a accepted) bool {
	select {
	case l.next <- a:
		return true
	case <-l.closed:
		if a.conn != nil {
			_ = a.conn.Close()
		}
		return false
	}
}

func (l *listener) receive() {
	defer close(l.line)
	for {
		conn, err := l.Listener.Accept()
		if err != nil || !l.table.crowded(conn) {
			if !l.pass(accepted{conn, err}) {
				return
			}
			continue
		}
		select {
		case l.line <- conn:
		default:
			_ = conn.Close()
		}
	}
}

func (l *listener) letIn() {
	for conn := range l.line {
		if l.pass(accepted{conn: conn}) {
			time.Sleep(l.table.pauseAfter(conn))
		}
	}
}
