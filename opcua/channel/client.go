package channel

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// Client is the client's side of a secure channel. It may be used by many goroutines, and has two
// of its own: one reads, renews the token and times requests out; the other writes what the kernel
// did not take at once, so that no caller waits for a server that does not read.
type Client struct {
	// Set before Dial returns.
	cfg            ClientConfig
	keys           asymmetric
	serverPrint    [sha1.Size]byte
	nc             net.Conn
	sendChunkSize  int
	peerMaxMessage int           // 0 means no limit
	peerMaxChunks  int           // 0 means no limit
	slots          chan struct{} // one for each request under way
	wake           chan struct{} // for the writing goroutine
	done           chan struct{}

	in        incoming
	exchanges sync.Pool // of Call

	mu       sync.Mutex
	err      error
	id       uint32 // changed by the reading goroutine only, which may read it without mu
	token    *token // likewise
	sequence uint32
	lastID   uint32
	pending  map[uint32]*exchange
	header   ua.RequestHeader // of the request that is being encoded
	raw      directWriter
	buf      []byte // chunks that wait to be written
	draining bool   // the writing goroutine owns that side of the connection
	// queued and written count the bytes of the connection's whole life.
	queued, written int64
}

// exchange is a request that waits for its response.
type exchange struct {
	answer   func(ua.Response, error) // nil if a caller waits at result
	result   chan result
	deadline time.Time
	end      int64  // the request has left when this much is written
	body     []byte // the chunks of the response so far
}

type result struct {
	response ua.Response
	err      error
}

// ServerError is what a server said in an Error message, with which it ends the connection (Part 6
// §7.1.2.5), or in a chunk that aborts one response (§6.7.3).
type ServerError struct {
	Status ua.StatusCode
	Reason string
}

// Error implements error.
func (e *ServerError) Error() string {
	if e.Reason == "" {
		return "the server says " + wire.StatusName(e.Status)
	}
	return fmt.Sprintf("the server says %s: %q", wire.StatusName(e.Status), e.Reason)
}

// Unwrap gives the status code.
func (e *ServerError) Unwrap() error { return e.Status }

// Call sends a request and waits for its response, as long as ctx and the request time-out allow.
// The rules of [Client.Send] hold.
func (c *Client) Call(ctx context.Context, session *ua.NodeID, request ua.Request) (ua.Response, error) {
	x, ok := c.exchanges.Get().(*exchange)
	if !ok {
		x = &exchange{result: make(chan result, 1)}
	}
	if err := c.begin(ctx, session, request, x); err != nil {
		c.exchanges.Put(x)
		return nil, err
	}
	select {
	case r := <-x.result:
		c.exchanges.Put(x)
		return r.response, r.err
	case <-ctx.Done():
		return nil, ctx.Err() // x stays with the request, and is not used again.
	}
}

// Send sends a request under the authentication token of a session, or under nil. It waits only
// while MaxClientRequests are under way, as long as ctx allows; the deadline of ctx also becomes
// the TimeoutHint. Of the request's own header ReturnDiagnostics, AuditEntryID and AdditionalHeader
// are sent. Nobody else may use the request until Send returns.
//
// Unless Send returns an error, answer is called exactly once, whatever becomes of ctx: with the
// response, with its ServiceResult if that is not Good, with BadTimeout after the request time-out,
// or with the channel's Err. It is called on the reading goroutine, in the order of arrival, and
// nothing is read meanwhile. So it must not wait for a response; it may send one request, with a
// context that ends, as others may have taken the last place.
func (c *Client) Send(ctx context.Context, session *ua.NodeID, request ua.Request, answer func(ua.Response, error)) error {
	if answer == nil {
		return errors.New("channel: Send needs a function to answer to")
	}
	return c.begin(ctx, session, request, &exchange{answer: answer})
}

// begin queues a request wholly or not at all.
func (c *Client) begin(ctx context.Context, session *ua.NodeID, request ua.Request, x *exchange) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	case <-c.done:
		return c.Err()
	}
	c.mu.Lock()
	defer func() {
		c.mu.Unlock()
		if r := recover(); r != nil {
			err = fmt.Errorf("channel: encoding %T: %v", request, r)
		}
		if err != nil {
			<-c.slots
		}
	}()
	if c.err != nil {
		return c.err
	}
	now, hint := time.Now(), c.cfg.RequestTimeout
	if deadline, ok := ctx.Deadline(); ok {
		hint = min(hint, deadline.Sub(now))
	}
	requestID := c.nextIDLocked()
	c.header = ua.RequestHeader{AuthenticationToken: session, Timestamp: now, RequestHandle: requestID, TimeoutHint: milliseconds(hint)}
	own := request.Header()
	if own != nil {
		c.header.ReturnDiagnostics, c.header.AuditEntryID, c.header.AdditionalHeader = own.ReturnDiagnostics, own.AuditEntryID, own.AdditionalHeader
	}
	request.SetHeader(&c.header)
	defer request.SetHeader(own)
	if err := c.sendLocked("MSG", requestID, request); err != nil {
		return err
	}
	x.deadline, x.end = now.Add(c.cfg.RequestTimeout), c.queued
	c.pending[requestID] = x
	return nil
}

func (c *Client) nextIDLocked() uint32 {
	c.lastID = c.lastID%math.MaxUint32 + 1
	return c.lastID
}

func (c *Client) sendLocked(kind string, requestID uint32, request ua.Request) error {
	base := len(c.buf)
	buf, err := wire.AppendMessage(append(c.buf, blankHeader[:]...), request)
	if err != nil {
		return err
	}
	size, room := len(buf)-base-symmetricHeader, c.token.send.maxBody(c.sendChunkSize)
	if c.peerMaxMessage > 0 && size > c.peerMaxMessage || c.peerMaxChunks > 0 && (size+room-1)/room > c.peerMaxChunks {
		return fmt.Errorf("a request of %d bytes is more than the server takes; ask for less at a time: %w", size, ua.StatusBadRequestTooLarge)
	}
	c.queueLocked(c.token.sealMessage(buf, base, room, envelope{kind, c.id, requestID}, &c.sequence))
	return nil
}

// queueLocked takes buf, which is c.buf with chunks appended, and gives the kernel what it takes
// at once.
func (c *Client) queueLocked(buf []byte) {
	c.queued += int64(len(buf) - len(c.buf))
	c.buf = buf
	if c.draining {
		return
	}
	n, _ := c.raw.try(buf) // The writing goroutine meets the error again.
	c.written += int64(n)
	switch {
	case n < len(buf):
		c.buf, c.draining = buf[n:], true
		c.wake <- struct{}{} // It has room: there is one signal for each time that draining is set.
	case cap(buf) > clientChunkSize:
		c.buf = nil
	default:
		c.buf = buf[:0]
	}
}

// write is the writing goroutine. It leaves the end of a broken connection to the reading one,
// for which the server's reason may be waiting.
func (c *Client) write() {
	for {
		select {
		case <-c.wake:
		case <-c.done:
			return
		}
		for piece := c.nextPiece(0); len(piece) > 0; piece = c.nextPiece(len(piece)) {
			if _, err := c.nc.Write(piece); err != nil {
				return
			}
		}
	}
}

// nextPiece counts what was written, and takes more off the queue.
func (c *Client) nextPiece(written int) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.written += int64(written)
	n := min(len(c.buf), drainPiece)
	piece := c.buf[:n]
	if c.buf = c.buf[n:]; n == 0 {
		c.buf, c.draining = nil, false
	}
	return piece
}

// Done is closed when the channel has ended.
func (c *Client) Done() <-chan struct{} { return c.done }

// Err is nil until Done is closed. Then it is ErrClosed after Close, a [*ServerError] if the server
// said why it ended the channel, io.EOF if it just hung up, or whatever else went wrong.
func (c *Client) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Close ends the channel without waiting for anything. Requests under way get ErrClosed.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		// A courtesy that has no answer (Part 6 §7.1.4), and is lost if the kernel doesn't take it now.
		_ = c.sendLocked("CLO", c.nextIDLocked(), &ua.CloseSecureChannelRequest{RequestHeader: &ua.RequestHeader{Timestamp: time.Now()}})
	}
	c.failLocked(ErrClosed)
}

func (c *Client) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failLocked(err)
}

// failLocked ends the channel. The first reason counts.
func (c *Client) failLocked(err error) {
	if c.err != nil {
		return
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = fmt.Errorf("the server did not open the secure channel within %v: %w", c.cfg.RequestTimeout, ua.StatusBadTimeout)
	}
	c.err, c.buf = err, nil
	_ = c.nc.Close()
	close(c.done)
}
