package channel

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"math"
	"net"
	"time"
	"unicode/utf8"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// maxPolicyURI is the longest policy URI of an OpenSecureChannel message, in
// bytes (Part 6 §6.7.2.3).
const maxPolicyURI = 255

// asymmetricHeader is the security header of an OPN chunk (Part 6 §6.7.2.3).
type asymmetricHeader struct {
	policyURI   string
	certificate []byte // aliases the chunk
	thumbprint  []byte // aliases the chunk
	length      int    // of all headers up to the sequence number
}

func parseAsymmetric(chunk []byte) (h asymmetricHeader, ok bool) {
	rest := chunk[headerLength:]
	next := func() []byte {
		if !ok || len(rest) < 4 {
			ok = false
			return nil
		}
		n := int(int32(binary.LittleEndian.Uint32(rest)))
		rest = rest[4:]
		if n == -1 {
			return nil
		}
		if n < 0 || n > len(rest) {
			ok = false
			return nil
		}
		field := rest[:n]
		rest = rest[n:]
		return field
	}
	ok = true
	uri := next()
	h.certificate, h.thumbprint = next(), next()
	h.policyURI, h.length = string(uri[:min(len(uri), maxPolicyURI)]), len(chunk)-len(rest)
	return h, ok && len(uri) <= maxPolicyURI && utf8.Valid(uri)
}

// open issues or renews the token of the channel (Part 4 §5.5.2).
func (c *Channel) open(chunk []byte) error {
	h, ok := parseAsymmetric(chunk)
	if !ok {
		return ending{ua.StatusBadDecodingError, RejectMalformed, "security header is malformed"}
	}
	c.handshake.PolicyURI, c.handshake.Certificate = h.policyURI, h.certificate
	channelID := binary.LittleEndian.Uint32(chunk[8:])
	if c.opened && channelID != c.id || !c.opened && channelID != 0 {
		return ending{ua.StatusBadTCPSecureChannelUnknown, RejectSecurity, "unknown secure channel"}
	}
	if err := c.identify(&h); err != nil {
		return err
	}
	if c.policy.secure {
		// Cryptography with RSA costs milliseconds; whoever waits for its turn
		// does so until the handshake has to be over.
		c.Yield()
		release, err := c.server.enterHandshake()
		if err != nil {
			return err
		}
		defer release()
		// At a renewal too: who is no longer trusted, or has expired, goes no further.
		c.verified.Store(true)
		if err := c.verifyClient(h.certificate); err != nil {
			c.verified.Store(false)
			return err
		}
	}
	plain, err := c.keys().open(chunk, h.length)
	if err != nil {
		return err
	}
	if err := c.checkSequence(binary.LittleEndian.Uint32(plain)); err != nil {
		return err
	}
	decoded, err := wire.DecodeRequest(plain[sequenceLength:], c.server.limits.Decoding)
	if err != nil {
		return ending{ua.StatusBadDecodingError, RejectMalformed, err.Error()}
	}
	req, ok := decoded.(*ua.OpenSecureChannelRequest)
	if !ok {
		return ending{ua.StatusBadTCPMessageTypeInvalid, RejectMalformed, "expected an OpenSecureChannel request"}
	}
	c.handshake.Request = req
	return c.issue(binary.LittleEndian.Uint32(plain[4:]), req)
}

// identify checks what of policy and certificates can be checked before anything costly is done.
func (c *Channel) identify(h *asymmetricHeader) error {
	if c.opened {
		// A renewal goes on with what the channel was opened with.
		if h.policyURI != c.policy.uri {
			return ending{ua.StatusBadSecurityPolicyRejected, RejectSecurity, "renewal with another policy"}
		}
		if c.policy.secure && !bytes.Equal(h.certificate, c.clientChain) {
			return ending{ua.StatusBadSecurityChecksFailed, RejectSecurity, "renewal with another certificate"}
		}
		return nil
	}
	p := policyByURI(h.policyURI)
	if p == nil || p.secure && !c.server.offersPolicy(p.uri) {
		return ending{ua.StatusBadSecurityPolicyRejected, RejectSecurity, "policy is not offered"}
	}
	c.policy = p
	if c.server.cfg.Certificate != nil {
		c.serverChain, c.serverKey = c.server.cfg.Certificate()
	}
	if !p.secure {
		return nil
	}
	key, thumbprint, status := leafKey(p, h.certificate)
	if status == ua.StatusBadCertificateInvalid {
		// It is refused whatever the answer; who keeps the trust list tells the administrator why.
		_ = c.verifyClient(h.certificate)
	}
	if status != ua.StatusOK {
		c.handshake.Verdict = status
		return ending{status, RejectSecurity, "client certificate cannot be used with this policy"}
	}
	ownKey, ownPrint, status := leafKey(p, c.serverChain)
	if status != ua.StatusOK || c.serverKey == nil || !ownKey.Equal(c.serverKey.Public()) {
		c.server.log.Error("the server's own certificate cannot be used", "policy", p.uri)
		return ending{ua.StatusBadTCPInternalError, RejectSecurity, "server certificate cannot be used with this policy"}
	}
	if !bytes.Equal(h.thumbprint, ownPrint[:]) {
		return ending{ua.StatusBadCertificateInvalid, RejectSecurity, "message is for another server certificate"}
	}
	c.clientChain = bytes.Clone(h.certificate)
	c.clientKey, c.clientPrint = key, thumbprint
	return nil
}

// verifyClient asks whether the client's certificate is trusted.
func (c *Channel) verifyClient(chain []byte) error {
	if c.server.cfg.Verify == nil {
		return nil
	}
	if status := c.server.cfg.Verify(chain); status != ua.StatusOK {
		c.handshake.Verdict = status
		return ending{c.server.conceal(status), RejectSecurity, "client certificate is not accepted"}
	}
	return nil
}

func (c *Channel) keys() asymmetric { return asymmetric{c.policy, c.serverKey, c.clientKey} }

// issue makes a token and answers the request with it.
func (c *Channel) issue(requestID uint32, req *ua.OpenSecureChannelRequest) error {
	renew := req.RequestType == ua.SecurityTokenRequestTypeRenew
	switch {
	case renew != c.opened || !renew && req.RequestType != ua.SecurityTokenRequestTypeIssue:
		return ending{ua.StatusBadRequestTypeInvalid, RejectMalformed, "request type does not fit the state of the channel"}
	case renew && req.SecurityMode != c.mode:
		return ending{ua.StatusBadSecurityModeRejected, RejectSecurity, "renewal with another security mode"}
	case req.ClientProtocolVersion != 0:
		return ending{ua.StatusBadProtocolVersionUnsupported, RejectMalformed, "unknown protocol version"}
	case c.policy.secure && len(req.ClientNonce) != c.policy.nonceLength:
		return ending{ua.StatusBadNonceInvalid, RejectSecurity, "client nonce has the wrong length"}
	}
	if !renew {
		if err := c.admit(req.SecurityMode); err != nil {
			return err
		}
	}
	limits, now := &c.server.limits, c.server.now()
	t := &token{id: 1, created: now, lifetime: time.Duration(req.RequestedLifetime) * time.Millisecond}
	if t.lifetime == 0 || t.lifetime > limits.MaxTokenLifetime {
		t.lifetime = limits.MaxTokenLifetime
	}
	t.lifetime = max(t.lifetime, limits.MinTokenLifetime)
	if renew {
		t.id = c.newestToken().id%math.MaxUint32 + 1
	}
	var serverNonce []byte
	if c.policy.secure {
		serverNonce = make([]byte, c.policy.nonceLength)
		_, _ = rand.Read(serverNonce) // never fails; see crypto/rand
	}
	if err := t.setKeys(c.policy, c.mode, req.ClientNonce, serverNonce); err != nil {
		return ending{ua.StatusBadTCPInternalError, RejectSecurity, err.Error()}
	}
	resp := &ua.OpenSecureChannelResponse{
		ResponseHeader: &ua.ResponseHeader{Timestamp: now, RequestHandle: req.RequestHeader.RequestHandle},
		SecurityToken: &ua.ChannelSecurityToken{
			ChannelID: c.id, TokenID: t.id, CreatedAt: now, RevisedLifetime: uint32(t.lifetime / time.Millisecond),
		},
		ServerNonce: serverNonce,
	}
	if err := c.answerOpen(requestID, resp, t); err != nil {
		return err
	}
	if renew {
		// A client that was silent since its last renewal sends with that token until it has this one.
		if c.next != nil && now.Sub(c.current.created) > c.current.grace() {
			c.current = c.next
		}
		c.next = t
	} else {
		c.current, c.opened = t, true
	}
	c.deadline, c.tokenEnds = time.Time{}, time.Now().Add(t.grace())
	c.server.openedChannel(c, renew)
	return nil
}

// admit settles mode and id of a new channel.
func (c *Channel) admit(mode ua.MessageSecurityMode) error {
	offered := c.server.offers(c.policy.uri, mode)
	if c.policy.secure {
		if !offered || mode == ua.MessageSecurityModeNone {
			return ending{ua.StatusBadSecurityModeRejected, RejectSecurity, "security mode is not offered"}
		}
	} else {
		if mode != ua.MessageSecurityModeNone {
			return ending{ua.StatusBadSecurityModeRejected, RejectSecurity, "policy None has no such mode"}
		}
		c.discoveryOnly = !offered
	}
	c.mode, c.id = mode, c.server.nextChannelID()
	return nil
}

func (c *Channel) newestToken() *token {
	if c.next != nil {
		return c.next
	}
	return c.current
}

// answerOpen sends the response, and from then on has the token for sending.
func (c *Channel) answerOpen(requestID uint32, resp *ua.OpenSecureChannelResponse, t *token) error {
	o := &c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return net.ErrClosed
	}
	base := len(o.buf)
	b, err := c.keys().appendOpen(o.buf, c.serverChain, c.clientPrint[:], c.id, o.nextSequence(), requestID, resp)
	if err != nil {
		return ending{ua.StatusBadTCPInternalError, RejectSecurity, err.Error()}
	}
	if len(b)-base > c.sendChunkSize {
		return ending{ua.StatusBadTCPMessageTooLarge, RejectTooLarge, "server certificate does not fit in the client's buffer"}
	}
	o.buf = b
	o.messages++
	if o.token == nil {
		o.token = t
	} else {
		o.renewed = t
	}
	c.flushLocked()
	return nil
}
