// Package source is the gateway's client of one source: an OPC UA server of the plant, at one URL
// or at several that hold the same. It keeps a connection, judges whether the source lives, and
// translates namespace indexes, so that its users speak the group's indexes only. It knows nothing
// of the group.
package source

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
)

const (
	// DefaultTimeout is Config.Timeout where that is 0.
	DefaultTimeout = 3 * time.Second
	// The pause between two rounds over the URLs doubles from minPause to maxPause.
	minPause = 25 * time.Millisecond
	maxPause = 400 * time.Millisecond
	// loginPause follows a login that was refused: sources lock out who guesses quickly.
	loginPause = 3 * time.Second
)

var (
	errNotYet    = errors.New("not connected yet")
	errNoURL     = errors.New("the source has no URL")
	errOwnIsBack = errors.New("it is left for the member's own way")
	errClosed    = errors.New("the source is closed")
)

// Config says what a source is.
type Config struct {
	ID string
	// URLs are tried in order, and after a loss from the next one on. One that works is kept.
	URLs []string
	// Session is asked at each connect. Nil is anonymous.
	Session func() (session.Options, error)
	// Timeout is the silence after which the source is lost.
	Timeout time.Duration
	// Indexes gives the group's index for each of the source's namespaces from 1 on, of which the
	// first is passed as OwnNamespace(ID). Empty and repeated URIs are left out. A namespace for
	// which it gives 0 is not shown.
	Indexes func(ctx context.Context, uris []string) ([]uint16, error)
	// Detour, if not nil, is asked after each round over the URLs that has failed.
	Detour func(context.Context) (Detour, bool)
	// Changed, if not nil, is called when Status has changed in more than Latency and Items.
	Changed func()
	Logger  *slog.Logger
}

// OwnNamespace is the URI by which a source's namespace 1 is known. That is its ApplicationUri,
// which differs between servers that hold the same.
func OwnNamespace(id string) string { return "urn:quorate:source:" + id }

// Status is how a source is reached.
type Status struct {
	Connected   bool
	Relayed     bool          // it is connected, by a detour
	Since       time.Time     // when its own URLs last began or ceased to work, or the source was opened
	URL         string        // of the connection, or of the last attempt
	Err         error         // why it is not connected
	Latency     time.Duration // of the last sign of life
	Connections uint64        // 0: never yet; grows with each
	Items       int           // that are monitored
}

// Source is one source. It may be used by many goroutines.
type Source struct {
	cfg     Config
	cancel  context.CancelCauseFunc
	running sync.WaitGroup
	current atomic.Pointer[connection] // nil while the source is lost
	limits  atomic.Pointer[Limits]
	monitor monitor

	mu     sync.Mutex
	status Status
}

// Open returns at once, and keeps connecting until Close.
func Open(cfg Config) *Source {
	if cfg.Timeout <= 0 {
		cfg.Timeout = DefaultTimeout
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.Logger = cfg.Logger.With("source", cfg.ID)
	ctx, cancel := context.WithCancelCause(context.Background())
	s := &Source{cfg: cfg, cancel: cancel, status: Status{Since: time.Now(), Err: errNotYet}}
	s.limits.Store(limitsOf(nil))
	s.monitor.items, s.monitor.wake = map[uint32]*Monitored{}, make(chan struct{}, 1)
	s.running.Go(s.monitor.deliver)
	s.running.Go(func() {
		s.run(ctx)
		<-ctx.Done()
		s.monitor.end()
	})
	return s
}

// Close ends the connection, of which the items hear as of any loss. It waits for the callbacks: so
// none of them may call it, or wait for its caller.
func (s *Source) Close() {
	s.cancel(errClosed)
	s.running.Wait()
}

// Status says how the source is reached now.
func (s *Source) Status() Status {
	s.mu.Lock()
	status := s.status
	s.mu.Unlock()
	if c := s.current.Load(); c != nil && status.Connected {
		status.Latency = time.Duration(c.latency.Load())
	}
	status.Items = s.monitor.count()
	return status
}

// Review asks the session's Verify again, and ends the connection if the source is now refused.
func (s *Source) Review() {
	if c := s.current.Load(); c != nil {
		if err := c.verify(); err != nil {
			c.lose(err)
		}
	}
}

func (s *Source) run(ctx context.Context) {
	urls := s.cfg.URLs
	if len(urls) == 0 {
		s.report(ctx, "", errNoURL)
		return
	}
	pause, failures := minPause, 0
	for i := 0; ctx.Err() == nil; i = (i + 1) % len(urls) {
		c, err := s.connect(ctx, urls[i], nil)
		if err == nil {
			began := time.Now()
			s.serve(ctx, c, urls[i])
			if time.Since(began) > maxPause { // Else it is one more failure, and is paced as one.
				pause, failures = minPause, 0
				continue
			}
		} else {
			s.report(ctx, urls[i], err)
		}
		if failures++; failures%len(urls) != 0 {
			continue
		}
		if refusedLogin(err) {
			pause = loginPause
		} else {
			s.relay(ctx)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
		pause = min(2*pause, maxPause)
	}
}

func refusedLogin(err error) bool {
	return errors.Is(err, ua.StatusBadUserAccessDenied) || errors.Is(err, ua.StatusBadIdentityTokenRejected)
}

// serve uses a connection until it is lost.
func (s *Source) serve(ctx context.Context, c *connection, url string) {
	s.limits.Store(c.limits)
	f := newFeed(c, &s.monitor)
	s.monitor.attach(f)
	s.current.Store(c)
	s.Review() // One that was held while this connection was made has missed it.
	s.running.Go(f.keep)
	s.running.Go(f.watch)
	s.running.Go(c.askForSigns)
	s.running.Go(c.followNamespaces)
	s.running.Go(func() {
		c.awaitLoss()
		c.session.Close()
	})
	s.report(ctx, url, nil)
	<-c.ctx.Done()
	s.current.Store(nil)
	s.monitor.detach()
	s.report(ctx, url, context.Cause(c.ctx))
}

// report records the outcome of an attempt, or a loss. It is logged once, not at each attempt.
func (s *Source) report(ctx context.Context, url string, err error) {
	s.mu.Lock()
	old := s.status
	s.status.Connected, s.status.URL, s.status.Err = err == nil, url, err
	s.status.Relayed = err == nil && s.current.Load().relayed
	if (old.Connected && !old.Relayed) != (err == nil && !s.status.Relayed) {
		s.status.Since = time.Now()
	}
	if err == nil {
		s.status.Connections++
	}
	s.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return
	case err == nil:
		s.cfg.Logger.Info("source is connected", "url", url, "relayed", s.Status().Relayed)
	case old.Connected || errors.Is(old.Err, errNotYet):
		s.cfg.Logger.Warn("source is not reached", "url", url, "error", err)
	case old.Err.Error() == err.Error():
		return
	}
	if s.cfg.Changed != nil {
		s.cfg.Changed()
	}
}
