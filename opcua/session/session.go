// Package session is a light OPC UA session on the client side of package channel: it opens with
// the best security that the server offers, reads, sends, and closes. Probes of peers use it, and
// so do the client commands.
//
// Nothing here reconnects: a session that failed is closed, and its user opens a new one. Every
// call takes its deadline from its context, and [Session.Close] ends within CloseTimeout, so that a
// peer that hangs for hours holds one connection at most. A caller whose context ends goes, and its
// request does not: one that is numbered and never sent is a gap for which the server hangs up
// (Part 6 §6.7.2.4).
package session

import (
	"context"
	"crypto/rsa"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
)

const (
	// CloseTimeout bounds Close: the server's answer is a courtesy that is not worth waiting for longer.
	CloseTimeout = 500 * time.Millisecond
	// DefaultRequestTimeout bounds each request where Options.RequestTimeout is 0.
	DefaultRequestTimeout = channel.DefaultRequestTimeout
	// MaxRequests bounds the requests of a session that are under way, those included whose callers have gone. Further ones wait.
	MaxRequests = channel.MaxClientRequests
	// Timeout is what is asked for as the session's time-out where Options.SessionTimeout is 0: after
	// a crash of ours, a server soon forgets the session.
	Timeout = 30 * time.Second
)

// Limits bound what a server's responses may cost.
type Limits = channel.ClientLimits

// Options say how a session is opened. The zero Options is anonymous, with no certificate.
type Options struct {
	// Policy is one of PolicyNames. Empty is the strongest that the server offers; without a certificate that is None where
	// it is offered.
	Policy string
	// Mode is one of ModeNames, for every policy but None. Empty is SignAndEncrypt where the server offers it, else Sign.
	Mode string
	// PreferNone takes None where the server offers it, if Policy is empty: for who asks about nothing secret, and can't have the
	// answer depend on whether the server trusts this application yet.
	PreferNone bool
	// Certificate (DER) and Key are this application's; needed for every policy but None.
	Certificate []byte
	Key         *rsa.PrivateKey
	// User and Password log in by user name; an empty User is anonymous. A password never goes over an endpoint that
	// doesn't encrypt it.
	User, Password string
	// UserCertificate (DER) and UserKey log in by certificate, instead of User.
	UserCertificate []byte
	UserKey         *rsa.PrivateKey
	// Verify decides whether the server is the one that is meant, before anything is said to it: by its certificate (DER, with its issuers behind it where the
	// server shows them), nil at an endpoint without security. The channel proves that the server has the key. Nil is whatever answers.
	Verify func(endpointURL string, certificate []byte) error
	// VerifyRecipient is asked after Verify where a user logs in at an endpoint without security. It
	// gets the certificate for which the password is encrypted; nothing proves that the server has
	// its key. Nil takes any.
	VerifyRecipient func(endpointURL string, certificate []byte) error
	// ApplicationURI is that of the server that is meant. Empty is any.
	ApplicationURI string
	// AllowMismatch takes a server that is otherwise refused with ErrMismatch: its certificate does
	// not name the host of the URL, its ApplicationUri is not the certificate's or the one that is
	// meant, or it lists other endpoints in the session than at discovery. A program whose servers'
	// certificates name other hosts has to set it. Then Verify alone tells servers apart.
	AllowMismatch bool
	// Name is the session's name, for people who look at the server.
	Name string
	// RequestTimeout bounds each request, whatever its context allows; 0 means the default. A Publish may have to wait long.
	RequestTimeout time.Duration
	// SessionTimeout is how long the server is asked to keep a session that sends nothing; 0 means
	// Timeout. Nothing is sent to keep a session alive.
	SessionTimeout time.Duration
	// TokenLifetime is how long the keys of the channel are asked to last; 0 means an hour.
	TokenLifetime time.Duration
	// Dial, if not nil, makes the connections in place of TCP to the URL's host.
	Dial func(context.Context) (net.Conn, error)
	// Limits bound the responses; the zero value means the defaults.
	Limits Limits
	// Wrap is that of [channel.ClientConfig], for the session's connection and not for discovery.
	Wrap func(*net.TCPConn) (net.Conn, error)
}

// Session is an open session. It may be used by many goroutines.
type Session struct {
	channel *channel.Client
	policy  string
	token   *ua.NodeID    // nil on a channel that is used without a session
	timeout time.Duration // as the server revised it
}

// Open connects and opens a session. The deadline of ctx bounds all of it.
func Open(ctx context.Context, endpointURL string, o Options) (*Session, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	endpoints, err := o.endpoints(ctx, endpointURL)
	if err != nil {
		return nil, fmt.Errorf("get endpoints of %s: %w", endpointURL, err)
	}
	endpoint, err := o.choose(endpoints)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", endpointURL, err)
	}
	login, err := o.login(endpoint)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", endpointURL, err)
	}
	cfg, err := o.channel(endpoint)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", endpointURL, err)
	}
	if err := o.identify(endpointURL, endpoint); err != nil {
		return nil, fmt.Errorf("%s: %w", endpointURL, err)
	}
	s, err := connect(ctx, endpointURL, cfg, "client")
	if err != nil {
		return nil, fmt.Errorf("open a session at %s: %w", endpointURL, err)
	}
	created, err := s.create(ctx, endpointURL, o, login, cfg)
	if err == nil {
		err = o.confirm(endpoint, endpoints, created)
	}
	if err == nil { // Only now is the user named.
		err = s.activate(ctx, o, login, created)
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("open a session at %s: %w", endpointURL, err)
	}
	return s, nil
}

// connect opens a channel, as yet without a session. role is what this application is to people.
func connect(ctx context.Context, endpointURL string, cfg channel.ClientConfig, role string) (*Session, error) {
	c, err := channel.Dial(ctx, endpointURL, cfg)
	if err == nil {
		return &Session{channel: c, policy: cfg.PolicyURI}, nil
	}
	// Most servers don't tell a stranger what they have against its certificate (Part 4 §6.1.3).
	var told *channel.ServerError
	distrust := errors.As(err, &told) && (told.Status == ua.StatusBadSecurityChecksFailed || told.Status == ua.StatusBadCertificateUntrusted)
	if cfg.PolicyURI != ua.SecurityPolicyURINone && (distrust || errors.Is(err, io.EOF)) {
		return nil, fmt.Errorf("the server hung up on the secure channel; most likely it does not trust this %s's certificate: %w", role, err)
	}
	return nil, err
}

// endpoints asks a server for its endpoints, over a channel of its own without security.
func (o Options) endpoints(ctx context.Context, endpointURL string) ([]*ua.EndpointDescription, error) {
	s, err := connect(ctx, endpointURL, o.plainChannel(), "client")
	if err != nil {
		return nil, err
	}
	defer s.Close()
	offered, err := Call[*ua.GetEndpointsResponse](ctx, s, &ua.GetEndpointsRequest{EndpointURL: endpointURL})
	if err != nil {
		return nil, err
	}
	return offered.Endpoints, nil
}

// Discover asks a server for the servers that it knows, and for its own endpoints. That needs no session and no security
// (Part 4 §5.5), so nothing of the answer can be trusted.
func Discover(ctx context.Context, endpointURL string) (servers []*ua.ApplicationDescription, endpoints []*ua.EndpointDescription, err error) {
	s, err := connect(ctx, endpointURL, Options{}.plainChannel(), "client")
	if err != nil {
		return nil, nil, fmt.Errorf("connect to %s: %w", endpointURL, err)
	}
	defer s.Close()
	found, err := Call[*ua.FindServersResponse](ctx, s, &ua.FindServersRequest{EndpointURL: endpointURL})
	if err != nil {
		return nil, nil, fmt.Errorf("find servers at %s: %w", endpointURL, err)
	}
	offered, err := Call[*ua.GetEndpointsResponse](ctx, s, &ua.GetEndpointsRequest{EndpointURL: endpointURL})
	if err != nil {
		return nil, nil, fmt.Errorf("get endpoints of %s: %w", endpointURL, err)
	}
	return found.Servers, offered.Endpoints, nil
}

// Policy returns the URI of the security policy that the session is under.
func (s *Session) Policy() string { return s.policy }

// Timeout returns how long the server keeps the session if nothing is sent.
func (s *Session) Timeout() time.Duration { return s.timeout }

// Done is closed when the connection has ended, by Close or otherwise. That a server has dropped
// the session alone shows in the status of the next request.
func (s *Session) Done() <-chan struct{} { return s.channel.Done() }

// Err is nil until Done is closed, and then says why: see [channel.Client.Err].
func (s *Session) Err() error { return s.channel.Err() }

// Read reads the values of nodes, in one request, with both timestamps. A structure of a type that
// is not known here has a wire.Raw as its value.
func (s *Session) Read(ctx context.Context, nodes ...*ua.NodeID) ([]*ua.DataValue, error) {
	request := &ua.ReadRequest{TimestampsToReturn: ua.TimestampsToReturnBoth, NodesToRead: make([]*ua.ReadValueID, len(nodes))}
	items := make([]ua.ReadValueID, len(nodes))
	for i, n := range nodes {
		items[i] = ua.ReadValueID{NodeID: n, AttributeID: ua.AttributeIDValue}
		request.NodesToRead[i] = &items[i]
	}
	response, err := Call[*ua.ReadResponse](ctx, s, request)
	if err != nil {
		return nil, err
	}
	if len(response.Results) != len(nodes) {
		return nil, fmt.Errorf("read of %d nodes gave %d results: %w", len(nodes), len(response.Results), ua.StatusBadUnknownResponse)
	}
	return response.Results, nil
}

// Call sends a request of any other service and returns its response, which is of type R or an
// error. A ServiceResult that is not Good is returned as the error.
func Call[R ua.Response](ctx context.Context, s *Session, request ua.Request) (R, error) {
	got, err := s.channel.Call(ctx, s.token, request)
	response, ok := got.(R)
	if err == nil && !ok {
		err = fmt.Errorf("%T answered with %T: %w", request, got, ua.StatusBadUnknownResponse)
	}
	return response, err
}

// Send sends a request and does not wait for its response. Unless it returns an error, answer is
// called once, in the order in which responses arrive: see [channel.Client.Send] for its rules.
func (s *Session) Send(ctx context.Context, request ua.Request, answer func(ua.Response, error)) error {
	return s.channel.Send(ctx, s.token, request, answer)
}

// Close ends the session and the connection, whatever state they are in, within CloseTimeout.
func (s *Session) Close() {
	if s.token != nil {
		ctx, cancel := context.WithTimeout(context.Background(), CloseTimeout)
		defer cancel()
		// If it fails, the session ends by its time-out.
		_, _ = s.channel.Call(ctx, s.token, &ua.CloseSessionRequest{DeleteSubscriptions: true})
	}
	s.channel.Close()
}
