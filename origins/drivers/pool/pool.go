// Package pool makes a driver of a protocol that logs in over TCP and has no deadlines of its own:
// SFTP and SMB. Calls share a few connections. Each runs in a goroutine that its caller can leave
// behind, so a cancelled call returns at once and costs its neighbours nothing. A connection is
// judged by its silence alone, as a slow line delays every answer.
package pool

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"quorate/origins/driver"
)

const (
	// DefaultConnections is the limit of an origin that names none.
	DefaultConnections = 4
	// KeepAlive is the time between two pings. A connection that is silent for so long after a ping
	// is closed.
	KeepAlive = 15 * time.Second
	// LoginTimeout bounds connecting and logging in.
	LoginTimeout = 15 * time.Second
	// StuckAfter is the silence after which a connection is given up if a caller has given up on it.
	StuckAfter = time.Second
)

// ErrBroken marks an error after which a connection is of no use. It is an ErrUnreachable.
var ErrBroken = fmt.Errorf("%w: the connection is lost", driver.ErrUnreachable)

var errClosed = fmt.Errorf("%w: the origin is closed", driver.ErrUnreachable)

// Config says how to reach a server.
type Config struct {
	// Address is HOST:PORT.
	Address string
	// Connections is the most that are open at once; 0 is DefaultConnections.
	Connections int
	Secret      driver.Secret
	// Login makes a session, and reads from conn for as long as that is open. ctx ends with conn.
	Login func(ctx context.Context, conn net.Conn, secret string) (Session, error)

	dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// WithPort adds a port to an address that has none.
func WithPort(address, port string) string {
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	return net.JoinHostPort(strings.Trim(address, "[]"), port)
}

type pool struct {
	Config
	ctx    context.Context
	cancel context.CancelFunc

	mu          sync.Mutex
	connections []*connection
	login       *login    // The one that is under way.
	refused     time.Time // When the last login failed.
}

type login struct {
	done chan struct{}
	err  error
}

type connection struct {
	net.Conn
	session Session
	ctx     context.Context
	cancel  context.CancelFunc
	// heard is when the last byte came, or a call found the connection idle, if that is later.
	heard atomic.Pointer[time.Time]

	// Calls with a caller, and without. pool.mu guards them.
	awaited, abandoned int
}

func (c *connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.hear()
	}
	if err != nil {
		c.close()
	}
	return n, err
}

func (c *connection) hear()                  { c.heard.Store(new(time.Now())) }
func (c *connection) silence() time.Duration { return time.Since(*c.heard.Load()) }
func (c *connection) load() int              { return c.awaited + c.abandoned }
func (c *connection) stuck() bool            { return c.abandoned > 0 && c.silence() >= StuckAfter }

func (c *connection) close() {
	c.cancel()
	c.Close()
}

// New returns the driver. It connects when it is first called.
func New(config Config) driver.Driver {
	if config.Connections == 0 {
		config.Connections = DefaultConnections
	}
	if config.dial == nil {
		config.dial = new(net.Dialer).DialContext
	}
	p := &pool{Config: config}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Close implements driver.Driver.
func (p *pool) Close() error {
	p.cancel()
	return nil
}

// ended returns why a call must not go on, if so.
func (p *pool) ended(ctx context.Context) error {
	if ctx.Err() == nil && p.ctx.Err() != nil {
		return errClosed
	}
	return ctx.Err()
}

// acquire returns a connection, on which it has counted the call.
func (p *pool) acquire(ctx context.Context) (*connection, error) {
	for fresh := false; ; fresh = true {
		if err := p.ended(ctx); err != nil {
			return nil, err
		}
		c, login := p.choose(!fresh)
		switch {
		case c != nil:
			return c, nil
		case login == nil:
			return nil, ErrBroken // The server hung up as soon as it had let us in.
		}
		select {
		case <-login.done:
			if login.err != nil && p.ended(ctx) == nil {
				return nil, login.err
			}
		case <-ctx.Done():
		case <-p.ctx.Done():
		}
	}
}

// choose returns the connection with the least to do, or else a login to wait for.
func (p *pool) choose(mayLogIn bool) (*connection, *login) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.connections = slices.DeleteFunc(p.connections, func(c *connection) bool {
		if c.stuck() && c.awaited == 0 {
			c.close()
		}
		return c.ctx.Err() != nil
	})
	var best *connection
	for _, c := range p.connections {
		if best == nil || best.stuck() && !c.stuck() || best.stuck() == c.stuck() && c.load() < best.load() {
			best = c
		}
	}
	// A server that allows few connections, or no longer our password, is not asked at every call.
	grow := best != nil && best.load() > 0 && len(p.connections) < p.Connections &&
		time.Since(p.refused) >= KeepAlive
	if p.login == nil && mayLogIn && (best == nil || grow) {
		p.login = &login{done: make(chan struct{})}
		go p.add(p.login)
	}
	if best == nil || best.stuck() && p.login != nil && mayLogIn {
		return nil, p.login
	}
	if best.load() == 0 {
		best.hear()
	}
	best.awaited++
	return best, nil
}

// add logs in for whoever needs it by then, so no caller's context bounds it.
func (p *pool) add(login *login) {
	c, err := p.connect()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.connections = append(p.connections, c)
		go c.keepAlive()
	} else {
		p.refused = time.Now()
	}
	p.login, login.err = nil, err
	close(login.done)
}

func (p *pool) connect() (*connection, error) {
	secret, err := p.Secret()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", driver.ErrUnreachable, err.Error())
	}
	c := &connection{}
	c.hear()
	c.ctx, c.cancel = context.WithCancel(p.ctx)
	timeout := time.AfterFunc(LoginTimeout, c.cancel)
	if c.Conn, err = p.dial(c.ctx, "tcp", p.Address); err == nil {
		context.AfterFunc(c.ctx, c.close)
		c.session, err = p.Login(c.ctx, c, secret)
	}
	if !timeout.Stop() {
		err = fmt.Errorf("no answer within %v", LoginTimeout)
	}
	if err == nil {
		return c, nil
	}
	c.cancel()
	why := err.Error()
	if secret != "" { // A server may repeat what it was sent.
		why = strings.ReplaceAll(why, secret, "[secret]")
	}
	return nil, fmt.Errorf("%w: logging in to %s: %s", driver.ErrUnreachable, p.Address, why)
}

func (c *connection) keepAlive() {
	defer c.close()
	tick := time.NewTicker(KeepAlive)
	defer tick.Stop()
	var answer chan error // Not nil while a ping is under way.
	for {
		select {
		case <-c.ctx.Done():
			return
		case err := <-answer:
			if answer = nil; errors.Is(err, ErrBroken) {
				return
			}
		case <-tick.C:
			if answer == nil {
				answer = make(chan error, 1)
				go func(answer chan<- error) { answer <- c.session.Ping() }(answer)
			} else if c.silence() >= KeepAlive {
				return
			}
		}
	}
}
