package channel

import (
	"time"

	"github.com/gopcua/opcua/ua"
)

// Review asks verify again about the certificate of each secured channel, ends those that it
// refuses, and returns how many. A request that is being served gets its answer first: it may be the
// one that took the trust away. No lock is held while verify runs, and a channel that is opened
// meanwhile is either among these or passes Config.Verify after Review was called.
func (s *Server) Review(verify func(clientCertificate []byte) ua.StatusCode) (ended int) {
	s.mu.Lock()
	secured := make([]*Channel, 0, len(s.channels))
	for c := range s.channels {
		if c.verified.Load() {
			secured = append(secured, c)
		}
	}
	s.mu.Unlock()
	for _, c := range secured {
		if status := verify(c.clientChain); status != ua.StatusOK {
			c.dismiss(s.conceal(status))
			ended++
		}
	}
	return ended
}

// Connections is how many there are now.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.channels)
}

func (s *Server) conceal(status ua.StatusCode) ua.StatusCode {
	if s.cfg.Conceal == nil {
		return status
	}
	return s.cfg.Conceal(status)
}

// dismiss has the reading goroutine end the channel, in place of going on to another request.
func (c *Channel) dismiss(status ua.StatusCode) {
	o := &c.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.closed && o.dismissal == ua.StatusOK {
		o.dismissal = status
		_ = c.nc.SetReadDeadline(time.Unix(1, 0))
	}
}

// dismissed returns the status of dismiss, Good if there was none.
func (c *Channel) dismissed() ua.StatusCode {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return c.out.dismissal
}
