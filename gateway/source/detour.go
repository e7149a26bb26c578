package source

import (
	"context"
	"net"
	"time"
)

// Detour is a way to a source through another machine.
type Detour struct {
	// URL is that of the source as seen from there.
	URL string
	// Dial connects to it. Its context doesn't bound the connection's life.
	Dial func(context.Context) (net.Conn, error)
}

// relay uses a detour, if there is one, until it is lost or one of the source's own URLs works.
func (s *Source) relay(ctx context.Context) {
	if s.cfg.Detour == nil {
		return
	}
	finding, cancel := context.WithTimeout(ctx, max(s.cfg.Timeout, minConnectTime))
	detour, ok := s.cfg.Detour(finding)
	cancel()
	if !ok {
		return
	}
	c, err := s.connect(ctx, detour.URL, detour.Dial)
	if err != nil {
		s.cfg.Logger.Debug("source is not reached through another server", "url", detour.URL, "error", err)
		if refusedLogin(err) {
			select {
			case <-time.After(loginPause):
			case <-ctx.Done():
			}
		}
		return
	}
	var own *connection
	var url string
	found := make(chan struct{})
	go func() {
		defer close(found)
		if own, url = s.findOwn(ctx, c); own != nil {
			c.lose(errOwnIsBack)
		}
	}()
	s.serve(ctx, c, detour.URL)
	if <-found; own != nil {
		s.serve(ctx, own, url)
	}
}

// findOwn tries the source's own URLs for as long as a relayed connection lasts.
func (s *Source) findOwn(ctx context.Context, relayed *connection) (*connection, string) {
	for pause := maxPause; ; {
		select {
		case <-time.After(pause):
		case <-relayed.ctx.Done():
			return nil, ""
		}
		pause = maxPause
		for _, url := range s.cfg.URLs {
			c, err := s.connect(ctx, url, nil)
			if err == nil {
				return c, url
			}
			if refusedLogin(err) {
				pause = loginPause
			}
		}
	}
}
