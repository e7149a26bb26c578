package channel

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

const (
	// DefaultRequestTimeout bounds a client's request where ClientConfig.RequestTimeout is 0.
	DefaultRequestTimeout = 10 * time.Second
	// DefaultMaxResponseSize is ClientLimits.MaxMessageSize where that is 0, in bytes.
	DefaultMaxResponseSize = 16 << 20
	// MaxClientRequests bounds the requests of a client that are under way. Further ones wait.
	MaxClientRequests = 256

	// memoryPerResponseByte times the largest response is what one may take once decoded, by default.
	memoryPerResponseByte = 8
	// clientChunkSize is the largest chunk that a client sends or takes.
	clientChunkSize = math.MaxUint16
	// minRenewal keeps a server that gives out very short tokens from having us do nothing but RSA.
	minRenewal  = 100 * time.Millisecond
	defaultPort = "4840"
)

// ClientLimits bound what a server's responses may cost. A response beyond them fails its request,
// and the channel goes on. Zero or less means the default.
type ClientLimits struct {
	// MaxMessageSize is the largest response, in bytes, and bounds all incomplete ones together.
	MaxMessageSize int
	// Decoding bounds what one response may contain. By default arrays and strings may be as long as
	// MaxMessageSize, and the decoded response may take eight times that, and at least 16 MiB.
	Decoding wire.Limits
}

func (l ClientLimits) withDefaults() ClientLimits {
	fill := func(v *int, d int) {
		if *v <= 0 {
			*v = d
		}
	}
	fill(&l.MaxMessageSize, DefaultMaxResponseSize)
	l.MaxMessageSize = min(l.MaxMessageSize, math.MaxInt32, math.MaxInt/memoryPerResponseByte)
	fill(&l.Decoding.MaxArrayLength, l.MaxMessageSize)
	fill(&l.Decoding.MaxStringLength, l.MaxMessageSize)
	fill(&l.Decoding.MaxByteStringLength, l.MaxMessageSize)
	fill(&l.Decoding.MaxMemory, max(wire.DefaultMaxMemory, memoryPerResponseByte*l.MaxMessageSize))
	return l
}

// ClientConfig says how a client opens a channel.
type ClientConfig struct {
	// PolicyURI is one of Policies, and Mode goes with it.
	PolicyURI string
	Mode      ua.MessageSecurityMode
	// Certificate and ServerCertificate are DER, leaf first, and Key is that of the first. Policy None
	// needs none of them. The channel proves that the server has the key of its certificate; whether
	// that is to be trusted is the caller's to decide.
	Certificate, ServerCertificate []byte
	Key                            *rsa.PrivateKey
	// RequestTimeout bounds Dial, each renewal and each request; 0 means DefaultRequestTimeout.
	RequestTimeout time.Duration
	// TokenLifetime is what is asked for; 0 means an hour.
	TokenLifetime time.Duration
	// Dial, if not nil, makes the connection in place of TCP to the URL's host.
	Dial func(context.Context) (net.Conn, error)
	// Limits bound the responses.
	Limits ClientLimits
	// Wrap is given the new connection, and returns the one that the channel uses. Nil is the same.
	Wrap func(*net.TCPConn) (net.Conn, error)
}

// Dial connects to opc.tcp://HOST[:PORT][/PATH] and opens a secure channel. ctx bounds that, and
// not the life of the channel.
func Dial(ctx context.Context, endpointURL string, cfg ClientConfig) (*Client, error) {
	u, err := url.Parse(endpointURL)
	if err != nil || u.Scheme != "opc.tcp" || u.Hostname() == "" || len(endpointURL) > maxEndpointURL {
		return nil, fmt.Errorf("%q is no URL of the form opc.tcp://HOST:PORT", endpointURL)
	}
	c, err := newClient(cfg)
	if err != nil {
		return nil, err
	}
	var nc net.Conn
	if dialer := (net.Dialer{Timeout: c.cfg.RequestTimeout}); cfg.Dial == nil {
		nc, err = dialer.DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPort)))
	} else {
		nc, err = cfg.Dial(ctx)
	}
	if err != nil {
		return nil, err
	}
	if tcp, ok := nc.(*net.TCPConn); ok && cfg.Wrap != nil {
		if nc, err = cfg.Wrap(tcp); err != nil {
			return nil, errors.Join(err, tcp.Close())
		}
	}
	if err := c.start(ctx, nc, endpointURL); err != nil {
		return nil, err
	}
	return c, nil
}

func newClient(cfg ClientConfig) (*Client, error) {
	p := policyByURI(cfg.PolicyURI)
	signed := cfg.Mode == ua.MessageSecurityModeSign || cfg.Mode == ua.MessageSecurityModeSignAndEncrypt
	switch {
	case p == nil:
		return nil, fmt.Errorf("policy %q: %w", cfg.PolicyURI, ua.StatusBadSecurityPolicyRejected)
	case p.secure != signed || !signed && cfg.Mode != ua.MessageSecurityModeNone:
		return nil, fmt.Errorf("policy %q has no mode %d: %w", cfg.PolicyURI, cfg.Mode, ua.StatusBadSecurityModeRejected)
	case cfg.RequestTimeout < 0 || cfg.TokenLifetime < 0:
		return nil, errors.New("the request time-out and the token's life time can't be negative")
	}
	cfg.RequestTimeout = cmp.Or(cfg.RequestTimeout, DefaultRequestTimeout)
	cfg.TokenLifetime = cmp.Or(cfg.TokenLifetime, DefaultMaxTokenLifetime)
	cfg.Limits = cfg.Limits.withDefaults()
	c := &Client{
		cfg: cfg, keys: asymmetric{policy: p, own: cfg.Key}, pending: map[uint32]*exchange{},
		slots: make(chan struct{}, MaxClientRequests), wake: make(chan struct{}, 1), done: make(chan struct{}),
	}
	if !p.secure {
		return c, nil
	}
	const unfit = "%s certificate can't be read, or has no RSA key of %d to %d bits: %w"
	own, _, status := leafKey(p, cfg.Certificate)
	if status != ua.StatusOK {
		return nil, fmt.Errorf(unfit, "this application's", p.minKeyBits, p.maxKeyBits, status)
	}
	if cfg.Key == nil || !own.Equal(cfg.Key.Public()) {
		return nil, errors.New("certificate: the key is not its own")
	}
	if c.keys.peer, c.serverPrint, status = leafKey(p, cfg.ServerCertificate); status != ua.StatusOK {
		return nil, fmt.Errorf(unfit, "the server's", p.minKeyBits, p.maxKeyBits, status)
	}
	return c, nil
}

// start opens the channel on a connection, which it closes if that fails.
func (c *Client) start(ctx context.Context, nc net.Conn, endpointURL string) error {
	c.nc, c.raw, c.in.br = nc, newDirectWriter(nc), bufio.NewReaderSize(nc, clientChunkSize)
	go c.write()
	stop := context.AfterFunc(ctx, func() { c.fail(ctx.Err()) })
	_ = nc.SetReadDeadline(time.Now().Add(c.cfg.RequestTimeout))
	err := c.hello(endpointURL)
	if err == nil {
		err = c.askForToken()
	}
	if err == nil {
		err = c.receive() // Without a token, nothing but the answer is taken.
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		c.fail(err)
		return c.Err()
	}
	go c.read()
	return nil
}

// hello negotiates the sizes of chunks and messages (Part 6 §7.1.2.3, §7.1.2.4).
func (c *Client) hello(endpointURL string) error {
	b := []byte("HELF")
	for _, v := range []int{helloFixed + len(endpointURL), 0, clientChunkSize, clientChunkSize, c.cfg.Limits.MaxMessageSize, 0, len(endpointURL)} {
		b = binary.LittleEndian.AppendUint32(b, uint32(v))
	}
	c.mu.Lock()
	c.queueLocked(append(b, endpointURL...))
	c.mu.Unlock()
	ack, err := c.nextChunk()
	if err != nil {
		return err
	}
	if string(ack[:4]) != "ACKF" || len(ack) < prefixLength+5*4 {
		return violation(ua.StatusBadTCPMessageTypeInvalid, "it did not acknowledge the Hello message")
	}
	field := func(i int) int { return int(min(binary.LittleEndian.Uint32(ack[prefixLength+4*i:]), math.MaxInt32)) }
	if field(1) < MinChunkSize {
		return violation(ua.StatusBadTCPNotEnoughResources, "its buffer is below 8192 bytes")
	}
	c.sendChunkSize, c.peerMaxMessage, c.peerMaxChunks = min(field(1), clientChunkSize), field(3), field(4)
	return nil
}

// askForToken sends OpenSecureChannel, for the first token or for the next (Part 4 §5.5.2).
// Requests go on with the old token until the answer comes.
func (c *Client) askForToken() error {
	now := time.Now()
	request := &ua.OpenSecureChannelRequest{
		RequestHeader: &ua.RequestHeader{Timestamp: now, TimeoutHint: milliseconds(c.cfg.RequestTimeout)},
		SecurityMode:  c.cfg.Mode, RequestedLifetime: milliseconds(c.cfg.TokenLifetime),
		ClientNonce: make([]byte, c.keys.policy.nonceLength),
	}
	_, _ = rand.Read(request.ClientNonce) // never fails; see crypto/rand
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.token != nil {
		request.RequestType = ua.SecurityTokenRequestTypeRenew
	}
	c.in.asked, c.in.nonce, c.in.tokenDue = c.nextIDLocked(), request.ClientNonce, now.Add(c.cfg.RequestTimeout)
	b, err := c.keys.appendOpen(c.buf, c.cfg.Certificate, c.serverPrint[:], c.id, advance(&c.sequence), c.in.asked, request)
	if err != nil {
		return err
	}
	if len(b)-len(c.buf) > c.sendChunkSize {
		return fmt.Errorf("this application's certificates don't fit in the server's buffer of %d bytes: %w", c.sendChunkSize, ua.StatusBadRequestTooLarge)
	}
	c.queueLocked(b)
	return nil
}

// takeToken handles the answer to askForToken.
func (c *Client) takeToken(chunk []byte) error {
	h, ok := parseAsymmetric(chunk)
	if !ok || h.policyURI != c.cfg.PolicyURI || c.in.asked == 0 {
		return violation(ua.StatusBadSecurityChecksFailed, "its OpenSecureChannel message is not the one that was asked for")
	}
	plain, err := c.keys.open(chunk, h.length)
	if err != nil {
		return violation(ua.StatusBadSecurityChecksFailed, "its OpenSecureChannel message is not authentic")
	}
	if err := c.checkSequence(plain); err != nil {
		return err
	}
	response, err := c.decode(plain[sequenceLength:])
	if err != nil {
		return fmt.Errorf("open the secure channel: %w", err)
	}
	opened, ok := response.(*ua.OpenSecureChannelResponse)
	switch p := c.keys.policy; {
	case !ok || binary.LittleEndian.Uint32(plain[4:]) != c.in.asked:
		return violation(ua.StatusBadUnknownResponse, "it answered OpenSecureChannel with something else")
	case c.token != nil && opened.SecurityToken.ChannelID != c.id:
		return violation(ua.StatusBadSecureChannelIDInvalid, "it renewed another channel")
	case p.secure && len(opened.ServerNonce) != p.nonceLength:
		return violation(ua.StatusBadNonceInvalid, "its nonce has the wrong length")
	}
	// The age of a token is counted by our clock: the server's may be anywhere.
	t := &token{id: opened.SecurityToken.TokenID, created: time.Now()}
	t.lifetime = cmp.Or(time.Duration(opened.SecurityToken.RevisedLifetime)*time.Millisecond, c.cfg.TokenLifetime)
	// The nonces are swapped, as what a server receives is what a client sends.
	if err := t.setKeys(c.keys.policy, c.cfg.Mode, opened.ServerNonce, c.in.nonce); err != nil {
		return err
	}
	c.in.asked, c.in.tokenDue = 0, t.created.Add(max(t.lifetime/4*3, minRenewal))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.in.previous, c.token, c.id = c.token, t, opened.SecurityToken.ChannelID
	return nil
}

// milliseconds rounds up, and never gives the 0 that stands for no limit.
func milliseconds(d time.Duration) uint32 {
	return uint32(max(1, min((d-1)/time.Millisecond+1, math.MaxUint32)))
}
