package pki

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// A refused caller of the public APIs keeps his connection for so long, in which he is told why
	// and gets nothing else: lingerOpen if it was in use, lingerNew if he has yet to ask.
	lingerOpen = 500 * time.Millisecond
	lingerNew  = 2 * time.Second
	// retireLead is how long before a certificate's end its connections are asked to make way for
	// new ones, which may show a renewed certificate. One that was made later than that is asked
	// halfway to the end, unless it has less than retireLeast left.
	retireLead  = 30 * time.Second
	retireLeast = time.Second
)

// Use says what a connection is for.
type Use int

// The uses go with ServerTLS, MemberServerTLS and MemberClientTLS.
const (
	AcceptedPublic Use = iota
	AcceptedMember
	DialledMember
)

// Conn lies under a TLS connection, and is closed when the other end is no longer acceptable: see
// Credentials.Watch.
type Conn struct {
	net.Conn
	credentials *Credentials
	use         Use
	// own is what this end had before the handshake.
	own *material

	refused  context.Context
	refuse   context.CancelCauseFunc
	retiring context.Context
	retire   context.CancelFunc

	secured sync.Once
	shown   []*x509.Certificate
	since   time.Time

	mu sync.Mutex
	// chains are what shown was verified to, with the authorities of by.
	by     *material
	chains [][]*x509.Certificate
	// peer has the one of them that is accepted, which is valid until end.
	peer   Peer
	end    time.Time
	linger *time.Timer
}

// Peer is who is at the other end of a connection.
type Peer struct {
	Identity
	// Chain goes from its certificate to the authority's.
	Chain   []*x509.Certificate
	Address string
}

// Track returns the connection to run TLS over. Secured must follow the handshake.
func (c *Credentials) Track(raw net.Conn, use Use) *Conn {
	conn := &Conn{Conn: raw, credentials: c, use: use}
	if use != AcceptedPublic {
		conn.own = c.get()
	}
	conn.refused, conn.refuse = context.WithCancelCause(context.Background())
	conn.retiring, conn.retire = context.WithCancel(conn.refused)
	return conn
}

// Secured takes the certificates that the other end has shown in a finished handshake, and returns
// Refusal. Only the first call's count.
func (c *Conn) Secured(shown []*x509.Certificate) error {
	c.secured.Do(func() {
		c.shown, c.since = shown, c.credentials.now()
		// First, so that no change falls between this judgement and the next of Watch.
		c.credentials.open.Store(c, nil)
		c.judge(c.credentials.get(), true, lingerNew)
	})
	return c.Refusal()
}

// Refusal says why the other end is no longer acceptable, in words for him; nil while he is.
func (c *Conn) Refusal() error {
	if c.refused.Err() == nil {
		return nil
	}
	return context.Cause(c.refused)
}

// Refused returns a context that ends with the Refusal.
func (c *Conn) Refused() context.Context { return c.refused }

// Retiring says that what is new should go over another connection: the certificate of the other
// end is refused or about to expire, or this member has another than it has shown.
func (c *Conn) Retiring() bool { return c.retiring.Err() != nil }

// NetConn returns the connection that was given to Track.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.secured.Do(func() { c.refuse(net.ErrClosed) })
	c.credentials.open.Delete(c)
	c.mu.Lock()
	if c.linger != nil {
		c.linger.Stop()
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

// judge ends the connection if it is no longer acceptable. Unless lists have changed, or the
// files, it only looks at the clock.
func (c *Conn) judge(m *material, listsChanged bool, linger time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.refused.Err() != nil {
		return
	}
	now := c.credentials.now()
	if listsChanged || m != c.by || now.After(c.end) {
		if err := c.accept(m, now); err != nil {
			c.refuse(err)
			if c.use != AcceptedPublic {
				linger = 0
			}
			c.linger = time.AfterFunc(linger, func() { _ = c.Close() })
			return
		}
	}
	lead := min(retireLead, c.end.Sub(c.since)/2)
	if lead >= retireLeast/2 && now.After(c.end.Add(-lead)) || c.own != nil && !c.own.certificate.Leaf.Equal(m.certificate.Leaf) {
		c.retire()
	}
}

// accept finds a chain that is good now.
func (c *Conn) accept(m *material, now time.Time) (err error) {
	if m != c.by || now.After(c.end) {
		usage := x509.ExtKeyUsageClientAuth
		if c.use == DialledMember {
			usage = x509.ExtKeyUsageServerAuth
		}
		if c.peer.Identity, c.chains, err = m.verify(c.shown, now, usage); err != nil {
			if c.by != nil && now.After(c.end) {
				return fmt.Errorf("the certificate has expired, at %s", c.end.UTC().Format(time.RFC3339))
			}
			return fmt.Errorf("the certificate is no longer trusted: %w", err)
		}
		c.by = m
	}
	if c.peer.Chain, err = c.credentials.unrevoked(c.peer.Identity, c.chains); err != nil {
		return err
	}
	c.end = slices.MinFunc(c.peer.Chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
	return nil
}
