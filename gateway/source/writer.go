package source

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
)

const (
	// DrainTime is how long bytes may still leave this machine after Fence.Open has become false.
	DrainTime = 250 * time.Millisecond
	// MaxWrites bounds the requests of a Writer that are under way, so that few wait at the source.
	MaxWrites = 16

	// A Writer looks at its fence each fenceInterval. Once that is shut, the kernel has lastCall to
	// deliver what it has; the rest of DrainTime is for a busy machine.
	fenceInterval = 20 * time.Millisecond
	lastCall      = 100 * time.Millisecond
	// writerSessionTimeout is short, since a connection that is aborted leaves its session behind.
	writerSessionTimeout = 10 * time.Second
)

// ErrNotSent is the error of a request of which nothing has left. Any other leaves its fate open.
var ErrNotSent = errors.New("nothing was sent")

var errShut = errors.New("the fence is shut")

// Fence is the terms under which a Writer sends (gateway/DESIGN.md).
type Fence struct {
	// Open is asked before each system call that sends. Once it is false the Writer is over.
	Open func() bool
	// WriteTime is how long the source may take. Then the connection is aborted.
	WriteTime time.Duration
	// Guard, if not nil, is given the socket before anything is sent, and releases it at the end.
	Guard func(*net.TCPConn) (release func())
}

// Writer is a session of its own for writes and calls, beside one connection of a source. It is
// made by OpenWriter, and then has to be Run.
type Writer struct {
	main    *connection // whose namespaces hold here too
	fence   Fence
	socket  *socket
	session *session.Session
	slots   chan struct{} // one for each request under way
	over    chan struct{} // closed when no further request is taken
	end     func()        // closes over
}

// OpenWriter connects to the server at which the source is reached now, but not by a detour.
func (s *Source) OpenWriter(ctx context.Context, fence Fence) (*Writer, error) {
	main, status := s.current.Load(), s.Status()
	if main == nil || !status.Connected || main.relayed || status.Relayed {
		return nil, ua.StatusBadNoCommunication
	}
	w := &Writer{main: main, fence: fence, slots: make(chan struct{}, MaxWrites), over: make(chan struct{})}
	w.end = sync.OnceFunc(func() { close(w.over) })
	var options session.Options
	var err error
	if s.cfg.Session != nil {
		if options, err = s.cfg.Session(); err != nil {
			return nil, err
		}
	}
	options.Name, options.SessionTimeout = "Quorate gateway, writes", writerSessionTimeout
	options.RequestTimeout, options.Limits.MaxMessageSize = max(requestTimeout, 2*fence.WriteTime), MaxResponseSize
	options.Wrap = func(tcp *net.TCPConn) (_ net.Conn, err error) {
		w.socket, err = newSocket(tcp, fence)
		return w.socket, err
	}
	ctx, cancel := context.WithTimeout(ctx, max(s.cfg.Timeout, minConnectTime))
	defer cancel()
	defer context.AfterFunc(main.ctx, cancel)()
	if w.session, err = session.Open(ctx, status.URL, options); err != nil {
		return nil, err
	}
	if err := w.compareNamespaces(ctx); err != nil {
		w.session.Close()
		return nil, err
	}
	return w, nil
}

// compareNamespaces keeps writes from the wrong nodes, at a server that has restarted unnoticed.
func (w *Writer) compareNamespaces(ctx context.Context) error {
	values, err := w.session.Read(ctx, ua.NewNumericNodeID(0, id.Server_NamespaceArray))
	if err != nil {
		return err
	}
	uris, err := namespaceArray(valueOf(values[0]))
	if err == nil && !w.main.names.table.Load().agrees(uris) {
		return errRenumbered
	}
	return err
}

// Over reports whether the Writer takes no more requests.
func (w *Writer) Over() bool {
	select {
	case <-w.over:
		return true
	default:
		return w.main.ctx.Err() != nil || w.session.Err() != nil || !w.fence.Open()
	}
}

// Run keeps the session until the Writer is over or ctx ends, and then closes it.
func (w *Writer) Run(ctx context.Context) {
	look, keep := time.NewTicker(fenceInterval), time.NewTicker(max(w.session.Timeout()/3, fenceInterval))
	defer look.Stop()
	defer keep.Stop()
	for ctx.Err() == nil && !w.Over() {
		select {
		case <-ctx.Done():
		case <-look.C:
		case <-keep.C:
			_ = w.start(ctx, &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{
				NodeID: ua.NewNumericNodeID(0, id.Server_ServerStatus_State), AttributeID: ua.AttributeIDValue,
			}}}, false, func(ua.Response, error) {}) // Without a place there are requests that keep it.
		}
	}
	w.end()
	w.socket.shut.Store(true)
	if w.drain(ctx) {
		w.socket.idle.Store(true)
	} else {
		_ = w.socket.Close()
	}
	w.session.Close()
}

// drain takes all places, and so waits for the answers that are due. It gives up if the kernel still
// has bytes to deliver after lastCall.
func (w *Writer) drain(ctx context.Context) bool {
	last := time.After(lastCall)
	var stop <-chan struct{}
	for taken := 0; taken < MaxWrites; {
		select {
		case w.slots <- struct{}{}:
			taken++
		case <-last:
			if !w.socket.delivered() {
				return false
			}
			stop = ctx.Done()
		case <-stop:
			return false
		}
	}
	return true
}

// Send sends a request once, which it does not modify, in the group's indexes both ways. An error
// is ErrNotSent, or else a status: the source's, BadTimeout or BadCommunicationError.
func (w *Writer) Send(ctx context.Context, request ua.Request) (ua.Response, error) {
	out := w.main.toSource(ctx)
	if request = out.request(request); out.err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, out.err)
	}
	var response ua.Response
	answered := make(chan error, 1)
	if err := w.start(ctx, request, true, func(r ua.Response, err error) {
		response = r
		answered <- err
	}); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	select {
	case err := <-answered:
		if err != nil {
			return nil, err
		}
	case <-ctx.Done():
		return nil, ua.StatusBadTimeout
	}
	in := w.main.toGroup(ctx)
	if in.response(response); in.err != nil {
		return nil, ua.StatusBadCommunicationError
	}
	return response, nil
}

// start sends a request. Unless it fails, answer is called within the WriteTime, whatever becomes
// of ctx.
func (w *Writer) start(ctx context.Context, request ua.Request, wait bool, answer func(ua.Response, error)) error {
	if err := w.takePlace(ctx, wait); err != nil {
		return err
	}
	hint, cancel := context.WithTimeout(ctx, w.fence.WriteTime) // It becomes the TimeoutHint.
	defer cancel()
	late := time.AfterFunc(w.fence.WriteTime, func() {
		w.end()
		_ = w.socket.Close()
	})
	err := w.session.Send(hint, request, func(response ua.Response, err error) {
		err = w.judge(err, !late.Stop())
		<-w.slots
		answer(response, err)
	})
	if err != nil {
		late.Stop()
		<-w.slots
	}
	return err
}

func (w *Writer) takePlace(ctx context.Context, wait bool) error {
	select {
	case w.slots <- struct{}{}:
	default:
		if !wait {
			return ua.StatusBadResourceUnavailable
		}
		select {
		case w.slots <- struct{}{}:
		case <-w.over:
			return errShut
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if w.Over() {
		<-w.slots
		return errShut
	}
	return nil
}

// judge returns the status of a request that has failed after it was sent.
func (w *Writer) judge(err error, late bool) error {
	fault, ofSource := err.(ua.StatusCode) //nolint:errorlint // One that is wrapped is the channel's.
	switch {
	case err == nil:
		return nil
	case late:
		return ua.StatusBadTimeout
	case ofSource && slices.Contains(sessionEnded, fault):
		w.end()
	case ofSource:
		return fault
	}
	return ua.StatusBadCommunicationError
}
