package source

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
)

const (
	// MaxResponseSize is the largest response of a source, in bytes, unless Config.Session says more.
	MaxResponseSize = 64 << 20
	// requestTimeout bounds a request whose caller would wait longer.
	requestTimeout = 2 * time.Minute
	// minConnectTime is what a connect may take however short Config.Timeout is: it is many round
	// trips, and RSA on a small device.
	minConnectTime = 3 * time.Second
	// minServiceLevel is the lowest at which a server has data: 0 is Maintenance, and 1 is NoData
	// (Part 4 §6.6.2.4.2).
	minServiceLevel = 2
)

// connection is one session at a source, and what is known for as long as that lasts.
type connection struct {
	cfg     *Config
	session *session.Session
	ctx     context.Context // ends with the loss, which is its cause
	lose    context.CancelCauseFunc
	limits  *Limits
	calls   chan struct{} // one for each call under way
	began   time.Time
	relayed bool
	verify  func() error // asks again what was asked before the session was opened
	heard   atomic.Int64 // when the source last answered, as a time.Duration since began
	latency atomic.Int64
	names   namespaces
	layouts layouts
}

// connect opens a session, and returns it if the source is fit and its namespaces have indexes.
// dial is that of a detour, or nil.
func (s *Source) connect(ctx context.Context, url string, dial func(context.Context) (net.Conn, error)) (*connection, error) {
	var options session.Options
	if s.cfg.Session != nil {
		var err error
		if options, err = s.cfg.Session(); err != nil {
			return nil, err
		}
	}
	options.Dial = dial
	options.Name = cmp.Or(options.Name, "Quorate gateway")
	options.RequestTimeout = cmp.Or(options.RequestTimeout, max(requestTimeout, 2*s.cfg.Timeout))
	options.SessionTimeout = cmp.Or(options.SessionTimeout, max(session.Timeout, 2*s.cfg.Timeout))
	options.Limits.MaxMessageSize = cmp.Or(options.Limits.MaxMessageSize, MaxResponseSize)
	verify := keepQuestions(&options)
	opening, cancel := context.WithTimeout(ctx, max(s.cfg.Timeout, minConnectTime))
	defer cancel()
	opened, err := session.Open(opening, url, options)
	if err != nil {
		return nil, err
	}
	c := &connection{cfg: &s.cfg, session: opened, calls: make(chan struct{}, maxCalls), began: time.Now(), relayed: dial != nil, verify: verify}
	c.ctx, c.lose = context.WithCancelCause(ctx)
	c.names.init()
	c.layouts.reading, c.layouts.types = make(chan struct{}, 1), map[string]*layout{}
	if err := c.prepare(); err != nil {
		c.lose(err)
		s.running.Go(opened.Close)
		return nil, fmt.Errorf("%s: %w", url, err)
	}
	return c, nil
}

// keepQuestions notes the certificates that options are asked about, and returns what asks again.
func keepQuestions(options *session.Options) (again func() error) {
	var asked []func() error
	for _, verify := range []*func(string, []byte) error{&options.Verify, &options.VerifyRecipient} {
		if ask := *verify; ask != nil {
			*verify = func(url string, certificate []byte) error {
				asked = append(asked, func() error { return ask(url, certificate) })
				return ask(url, certificate)
			}
		}
	}
	return func() error {
		for _, ask := range asked {
			if err := ask(); err != nil {
				return err
			}
		}
		return nil
	}
}

func (c *connection) prepare() error {
	ctx, cancel := context.WithTimeout(c.ctx, max(c.cfg.Timeout, minConnectTime))
	defer cancel()
	if err := c.readLimits(ctx); err != nil {
		return err
	}
	uris, err := c.sign(ctx)
	if err != nil {
		return err
	}
	if err := c.adopt(ctx, uris); err != nil {
		return err
	}
	c.hear() // The time that the group took is no silence of the source.
	return nil
}

func (c *connection) hear() { c.heard.Store(int64(time.Since(c.began))) }

// awaitLoss returns when the connection is lost, which it is also by silence. Any answer breaks
// the silence, so that a source which is busy with our own requests is not taken for frozen.
func (c *connection) awaitLoss() {
	timer := time.NewTimer(c.cfg.Timeout)
	defer timer.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.session.Done():
			c.lose(fmt.Errorf("the connection ended: %w", c.session.Err()))
		case <-timer.C:
			if silence := time.Since(c.began) - time.Duration(c.heard.Load()); silence < c.cfg.Timeout {
				timer.Reset(c.cfg.Timeout - silence)
			} else {
				c.lose(fmt.Errorf("no answer for %v: %w", c.cfg.Timeout, ua.StatusBadTimeout))
			}
		}
	}
}

// askForSigns asks for a sign of life each third of the time-out, which also keeps the session.
func (c *connection) askForSigns() {
	ticker := time.NewTicker(max(min(c.cfg.Timeout, c.session.Timeout())/3, time.Millisecond))
	defer ticker.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-ticker.C:
		}
		uris, err := c.sign(c.ctx)
		if err != nil {
			c.lose(err)
			return
		}
		c.noticeNamespaces(uris)
	}
}

// sign reads whether the source is fit, and its namespaces. A source that does not show its state
// or its level is fit by answering.
func (c *connection) sign(ctx context.Context) (uris []string, err error) {
	asked := time.Now()
	values, err := c.readServer(ctx, id.Server_ServerStatus_State, id.Server_ServiceLevel, id.Server_NamespaceArray)
	if err != nil {
		return nil, fmt.Errorf("read the server's state: %w", err)
	}
	c.latency.Store(int64(time.Since(asked)))
	if state, ok := values[0].(int32); ok && state != int32(ua.ServerStateRunning) {
		return nil, fmt.Errorf("the server is not running: its state is %v", ua.ServerState(state))
	}
	if level, ok := values[1].(byte); ok && level < minServiceLevel {
		return nil, fmt.Errorf("the server has no data: its ServiceLevel is %d", level)
	}
	return namespaceArray(values[2])
}

// readServer gives the values of variables of namespace 0, and nil for those that are Bad. It does
// not wait behind the calls.
func (c *connection) readServer(ctx context.Context, ids ...uint32) ([]any, error) {
	values := make([]any, 0, len(ids))
	for len(values) < len(ids) {
		nodes := make([]*ua.NodeID, min(len(ids)-len(values), c.limits.Read))
		for i := range nodes {
			nodes[i] = ua.NewNumericNodeID(0, ids[len(values)+i])
		}
		results, err := c.session.Read(ctx, nodes...)
		if err != nil {
			return nil, err
		}
		c.hear()
		for _, r := range results {
			values = append(values, valueOf(r))
		}
	}
	return values, nil
}

func valueOf(v *ua.DataValue) any {
	if v == nil || v.Value == nil || isBad(v.Status) {
		return nil
	}
	return v.Value.Value()
}

func isBad(status ua.StatusCode) bool { return status&ua.StatusBad != 0 }
