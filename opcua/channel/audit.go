package channel

import (
	"errors"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// Auditor is a [Handler] that is told of OpenSecureChannel requests too (Part 4 §6.5.5).
type Auditor interface {
	// Handshaken is called on the connection's reading goroutine when a request was granted or
	// refused, and holds no place for cryptography any more. Of a channel that was never opened only
	// ID, which is 0, and the addresses may be asked.
	Handshaken(ch *Channel, h Handshake)
}

// Handshake is an OpenSecureChannel request and what became of it.
type Handshake struct {
	PolicyURI string
	// Certificate is what the client sent as its own. It is valid during the call only.
	Certificate []byte
	// Request is nil if it was refused before it was decrypted.
	Request *ua.OpenSecureChannelRequest
	// Renewal says that the channel was open before.
	Renewal bool
	// Status is what the client is told, and Reason says why unless it is Good.
	Status ua.StatusCode
	Reason string
	// Verdict is what is wrong with the certificate, of which the client may be told less.
	Verdict ua.StatusCode
}

// handleOpen answers an OPN chunk, and tells the Auditor.
func (c *Channel) handleOpen(chunk []byte) error {
	c.handshake = Handshake{Renewal: c.opened}
	err := c.open(chunk)
	h := c.handshake
	c.handshake = Handshake{}
	if auditor, ok := c.server.handler.(Auditor); ok {
		if err != nil {
			e := ending{status: ua.StatusBadConnectionClosed, text: "connection has ended"}
			errors.As(err, &e)
			h.Status, h.Reason = e.status, e.text
		}
		auditor.Handshaken(c, h)
	}
	return err
}

// bye ends a channel on a CloseSecureChannel request, whether that can be decoded or not.
func (c *Channel) bye(body []byte) error {
	c.farewell = &ua.RequestHeader{}
	if len(body) <= readBuffer {
		if req, err := wire.DecodeRequest(body, c.server.limits.Decoding); err == nil && req.Header() != nil {
			c.farewell = req.Header()
		}
	}
	return errBye
}

// Ended says how the channel ended: Good with the header of the client's CloseSecureChannel request,
// or else why. It is for [Handler.Closed] only.
func (c *Channel) Ended() (*ua.RequestHeader, ua.StatusCode) {
	if c.farewell != nil {
		return c.farewell, ua.StatusOK
	}
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if c.out.cause.status != ua.StatusOK {
		return nil, c.out.cause.status
	}
	return nil, ua.StatusBadConnectionClosed
}
