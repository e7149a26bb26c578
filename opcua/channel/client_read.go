package channel

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

const (
	// maxReason is how much is kept of the reason that a server gives, in bytes (Part 6 §7.1.2.5).
	maxReason = 4_096
	// minWatch is the least time between two looks at the clock, so that some is left for reading.
	minWatch = time.Millisecond
	// severity are the bits of a status code that are 0 if it is Good (Part 4 §7.39).
	severity = 0xC000_0000
)

// incoming is what only the reading goroutine of a client uses.
type incoming struct {
	br        *bufio.Reader
	sequence  uint32
	sequenced bool
	previous  *token    // accepted until the server uses its successor, or that is renewed
	asked     uint32    // the id of the OpenSecureChannel request under way, or 0
	nonce     []byte    // of that request
	tokenDue  time.Time // when its answer is late, or else when the next has to be sent
	gathered  int       // bytes of all incomplete responses
}

func violation(status ua.StatusCode, what string) error {
	return fmt.Errorf("the server breaks the protocol: %s: %w", what, status)
}

// read is the reading goroutine. The read deadline is its only timer.
func (c *Client) read() {
	err := c.watch()
	for err == nil {
		if err = c.receive(); errors.Is(err, os.ErrDeadlineExceeded) {
			err = c.watch()
		}
	}
	c.mu.Lock()
	c.failLocked(err)
	err = c.err
	left := slices.Sorted(maps.Keys(c.pending))
	c.mu.Unlock()
	for _, requestID := range left {
		c.finish(requestID, nil, err)
	}
}

// watch does what is due, and sets the deadline for the next. A request that is sent later is due
// later than that, since all have the same time-out.
func (c *Client) watch() error {
	now := time.Now()
	if !now.Before(c.in.tokenDue) {
		if c.in.asked != 0 {
			return fmt.Errorf("the server did not renew the secure channel within %v: %w", c.cfg.RequestTimeout, ua.StatusBadTimeout)
		}
		if err := c.askForToken(); err != nil {
			return err
		}
	}
	next := min(c.cfg.RequestTimeout, c.in.tokenDue.Sub(now))
	var late []uint32
	unsent := false
	c.mu.Lock()
	for requestID, x := range c.pending {
		if left := x.deadline.Sub(now); left > 0 {
			next = min(next, left)
		} else {
			late, unsent = append(late, requestID), unsent || x.end > c.written
		}
	}
	c.mu.Unlock()
	if unsent { // Giving its place to another request would let the queue grow without end.
		return fmt.Errorf("the server did not read a request within %v: %w", c.cfg.RequestTimeout, ua.StatusBadTimeout)
	}
	slices.Sort(late)
	for _, requestID := range late {
		c.finish(requestID, nil, ua.StatusBadTimeout)
	}
	return c.nc.SetReadDeadline(time.Now().Add(max(next-time.Since(now), minWatch)))
}

// nextChunk returns the next chunk, which is valid until the next call, or the error that an Error
// message tells. After a time-out it can be called again.
func (c *Client) nextChunk() ([]byte, error) {
	prefix, err := c.in.br.Peek(prefixLength)
	if err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(prefix[4:])
	switch {
	case !slices.Contains([]string{"MSG", "OPN", "ACK", "ERR"}, string(prefix[:3])):
		return nil, violation(ua.StatusBadTCPMessageTypeInvalid, fmt.Sprintf("%q is not how an OPC UA message begins", prefix))
	case size < headerLength:
		return nil, violation(ua.StatusBadTCPMessageTypeInvalid, "a chunk is too short")
	case size > clientChunkSize:
		return nil, violation(ua.StatusBadTCPMessageTooLarge, "a chunk is larger than was negotiated")
	}
	chunk, err := c.in.br.Peek(int(size))
	if err != nil {
		return nil, err
	}
	_, _ = c.in.br.Discard(len(chunk)) // What was peeked stays where it is until the next read.
	if string(chunk[:3]) == "ERR" {
		return nil, parseError(chunk[prefixLength:])
	}
	return chunk, nil
}

// parseError reads the body of an Error message or of an abort chunk, as far as it is there.
func parseError(body []byte) *ServerError {
	f := fields{rest: body}
	status, reason := ua.StatusCode(f.number(4)), f.byteString()
	return &ServerError{status, string(reason[:min(len(reason), maxReason)])}
}

// receive handles one chunk. An error ends the channel.
func (c *Client) receive() error {
	chunk, err := c.nextChunk()
	if err != nil {
		return err
	}
	switch string(chunk[:4]) {
	case "OPNF":
		if err := c.takeToken(chunk); err != nil {
			return err
		}
		return c.watch()
	case "MSGF", "MSGC", "MSGA":
	default:
		return violation(ua.StatusBadTCPMessageTypeInvalid, "a message has an unexpected type")
	}
	plain, err := c.openSymmetric(chunk)
	if err != nil {
		return err
	}
	c.gather(chunk[3], binary.LittleEndian.Uint32(plain[4:]), plain[sequenceLength:])
	return nil
}

// openSymmetric checks everything about a MSG chunk and returns it from its sequence number on.
func (c *Client) openSymmetric(chunk []byte) ([]byte, error) {
	if len(chunk) < symmetricHeader || c.token == nil || binary.LittleEndian.Uint32(chunk[8:]) != c.id {
		return nil, violation(ua.StatusBadTCPSecureChannelUnknown, "a chunk is not of this channel")
	}
	t, tokenID := c.token, binary.LittleEndian.Uint32(chunk[headerLength:])
	if t.id != tokenID {
		t = c.in.previous
	}
	if t == nil || t.id != tokenID {
		return nil, violation(ua.StatusBadSecureChannelTokenUnknown, "a chunk has an unknown or replaced token")
	}
	plain, ok := t.receive.open(chunk)
	if !ok {
		return nil, violation(ua.StatusBadSecurityChecksFailed, "the signature or padding of a chunk is wrong")
	}
	if t == c.token {
		c.in.previous = nil
	}
	return plain, c.checkSequence(plain)
}

func (c *Client) checkSequence(plain []byte) error {
	n := binary.LittleEndian.Uint32(plain)
	if c.in.sequenced && !follows(c.in.sequence, n) {
		return violation(ua.StatusBadSequenceNumberInvalid, fmt.Sprintf("sequence number %d comes after %d", n, c.in.sequence))
	}
	c.in.sequence, c.in.sequenced = n, true
	return nil
}

// gather adds a chunk to its response, and ends the request with the last one.
func (c *Client) gather(final byte, requestID uint32, body []byte) {
	c.mu.Lock()
	x := c.pending[requestID]
	c.mu.Unlock()
	switch limit := c.cfg.Limits.MaxMessageSize; {
	case x == nil: // The request has timed out, or its response was too large.
		return
	case final == 'A':
		c.finish(requestID, nil, parseError(body))
		return
	case c.in.gathered+len(body) > limit:
		c.finish(requestID, nil, fmt.Errorf("the response has more than %d bytes; ask for less, or raise MaxMessageSize: %w", limit, ua.StatusBadResponseTooLarge))
		return
	case final == 'C' || len(x.body) > 0:
		c.in.gathered += len(body)
		x.body = append(x.body, body...)
		body = x.body
	}
	if final == 'F' {
		response, err := c.decode(body)
		c.finish(requestID, response, err)
	}
}

// decode gives a response, or else why there is none.
func (c *Client) decode(body []byte) (ua.Response, error) {
	response, err := wire.DecodeResponse(body, c.cfg.Limits.Decoding)
	if err != nil {
		return nil, err
	}
	if status := response.Header().ServiceResult; status&severity != 0 {
		return nil, status
	}
	if _, ok := response.(*ua.ServiceFault); ok {
		return nil, violation(ua.StatusBadUnknownResponse, "a ServiceFault is Good")
	}
	return response, nil
}

// finish ends a pending request.
func (c *Client) finish(requestID uint32, response ua.Response, err error) {
	c.mu.Lock()
	x := c.pending[requestID]
	delete(c.pending, requestID)
	c.mu.Unlock()
	c.in.gathered -= len(x.body)
	x.body = nil
	<-c.slots
	if x.answer != nil {
		x.answer(response, err)
	} else {
		x.result <- result{response, err}
	}
}
