package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
)

const (
	// maxBacklog bounds, in bytes, the records that a peer has not confirmed. With more the connection
	// is ended, and the next one begins with whole subscriptions.
	maxBacklog = 128 << 20
	// resetWithin tells a connection that was reset from one that was given up for its silence.
	resetWithin = 2 * time.Second
)

var errBacklog = errors.New("the peer is too far behind")

// mirrorLink is the connection on which a peer is told of this server's subscriptions.
type mirrorLink struct {
	peer string
	wake chan struct{}
	fail context.CancelCauseFunc

	// Under Mirror.mu.
	unsent    []func() []byte
	pending   []pendingRecord // that are not confirmed, oldest first
	weight    int             // of pending
	confirmed uint64
	lagging   bool // a message has gone without it, and it has not caught up since
	closed    bool
}

type pendingRecord struct {
	at     time.Duration
	weight int
	waiter *subscription // that holds a message back for it, or nil
}

// Send keeps the shadows at a peer up to date, over a connection at whose other end Receive runs,
// until wanted ends or the connection does. It closes conn, and says why it has ended.
func (m *Mirror) Send(wanted context.Context, peer string, conn io.ReadWriteCloser) error {
	ctx, fail := context.WithCancelCause(wanted)
	l := &mirrorLink{peer: peer, wake: make(chan struct{}, 1), fail: fail}
	hello := &record{Kind: recordHello, Process: m.process}
	if m.leaving() { // What it lacks has not ended for the clients.
		hello.Process++
	}
	for _, s := range m.engine.registry.all() {
		s.ifOriginal(func() { hello.Live = append(hello.Live, s.copy.lineage) })
	}
	m.post(hello, nil, l)
	m.mu.Lock()
	m.unlist(func(o *mirrorLink) bool { return o.peer == peer && o.closed })
	m.links = append(m.links, l)
	m.mu.Unlock()

	var running sync.WaitGroup
	running.Go(func() { fail(m.write(ctx, l, conn)) })
	running.Go(func() { fail(m.readReplies(l, bufio.NewReader(conn))) })
	for _, s := range m.engine.registry.all() {
		s.ifOriginal(s.flush)
	}
	<-ctx.Done()
	_ = conn.Close() // Nothing more is wanted of it.
	running.Wait()
	m.closeLink(l, wanted.Err() == nil)
	return context.Cause(ctx)
}

// post queues a record for some peers. It is encoded once, by the first link that gets to it.
func (m *Mirror) post(r *record, waiter *subscription, links ...*mirrorLink) (receipts []receipt) {
	encode := sync.OnceValue(func() []byte {
		b, err := framed(r)
		if err != nil {
			m.logger.Error("A subscription can't be mirrored.", "subscription", r.Sub.ID, "error", err)
			b, _ = framed(&record{Kind: recordEnd, Sub: r.Sub}) // It is of numbers alone.
		}
		return b
	})
	pending := pendingRecord{m.engine.schedule.now(), r.weight(), waiter}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range links {
		if !l.closed {
			if l.weight > maxBacklog {
				l.fail(errBacklog)
			}
			l.unsent, l.pending, l.weight = append(l.unsent, encode), append(l.pending, pending), l.weight+pending.weight
			select {
			case l.wake <- struct{}{}:
			default:
			}
		}
		if waiter != nil {
			receipts = append(receipts, receipt{l, l.confirmed + uint64(len(l.pending))})
		}
	}
	return receipts
}

func (m *Mirror) write(ctx context.Context, l *mirrorLink, conn io.Writer) error {
	w := bufio.NewWriterSize(conn, 64<<10)
	beat := time.NewTimer(beatInterval)
	defer beat.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-beat.C:
			m.post(&record{Kind: recordBeat}, nil, l)
		case <-l.wake:
		}
		m.mu.Lock()
		batch := l.unsent
		l.unsent = nil
		m.mu.Unlock()
		for _, encode := range batch {
			_, _ = w.Write(encode()) // Flush has the error.
		}
		if err := w.Flush(); err != nil {
			return err
		}
		beat.Reset(beatInterval)
	}
}

// readReplies hears of transfers before it lets messages go, so that none goes from two servers.
func (m *Mirror) readReplies(l *mirrorLink, conn io.Reader) error {
	for {
		var r reply
		if err := readFrame(conn, &r); err != nil {
			return err
		}
		for _, moved := range r.Taken {
			m.withOriginal(moved, func(s *subscription) { s.surrender(moved) })
		}
		for _, missing := range r.Missing {
			m.withOriginal(missing, func(s *subscription) { s.missedBy(l) })
		}
		done, err := m.confirm(l, r.Count)
		if err != nil {
			return err
		}
		wakeWaiters(done)
	}
}

func (m *Mirror) confirm(l *mirrorLink, count uint64) ([]pendingRecord, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := count - l.confirmed
	if n > uint64(len(l.pending)) {
		return nil, fmt.Errorf("the peer confirms %d records, after %d and with %d to go", count, l.confirmed, len(l.pending))
	}
	done := l.pending[:n]
	l.pending, l.confirmed = l.pending[n:], count
	for _, p := range done {
		l.weight -= p.weight
	}
	l.lagging = l.lagging && len(l.pending) > 0 && m.engine.schedule.now()-l.pending[0].at >= shortPatience
	return done, nil
}

// closeLink ends the wait for a peer whose connection was reset. One that had fallen silent before
// stays, as silent, until it connects again: a time-out says nothing of who is cut off.
func (m *Mirror) closeLink(l *mirrorLink, wanted bool) {
	m.mu.Lock()
	left := l.pending
	l.closed, l.unsent, l.pending = true, nil, nil
	if wanted && len(left) > 0 && m.engine.schedule.now()-left[0].at > resetWithin {
		l.pending = slices.Clone(left[:1])
	} else {
		m.unlist(func(o *mirrorLink) bool { return o == l })
	}
	m.mu.Unlock()
	wakeWaiters(left)
}

func wakeWaiters(records []pendingRecord) {
	for _, p := range records {
		if p.waiter != nil {
			p.waiter.ifOriginal(p.waiter.reconsider)
		}
	}
}

// withOriginal does something to a subscription of this server, if it has it, with the owner locked.
func (m *Mirror) withOriginal(name lineage, do func(*subscription)) {
	if s := m.engine.registry.find(name.ID); s != nil {
		s.ifOriginal(func() {
			if s.copy.Key == name.Key {
				do(s)
			}
		})
	}
}
