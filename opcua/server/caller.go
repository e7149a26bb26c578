package server

import "context"

// CallingSession is the session in which a Method is called, with its user of that moment. Two are
// equal if both are the same, so it tells who owns what a method keeps for later calls.
type CallingSession struct {
	session *session
	user    Identity
}

type callingSessionKey struct{}

// SessionOf returns the session of the call whose context a Method was given.
func SessionOf(ctx context.Context) CallingSession {
	c, _ := ctx.Value(callingSessionKey{}).(CallingSession)
	return c
}

// Ended reports whether it is closed, has timed out, or has another user now.
func (c CallingSession) Ended() bool {
	if c.session == nil || c.session.gone.Load() {
		return true
	}
	bound := c.session.bound.Load()
	return bound != nil && bound.identity != c.user
}

// Address returns where the session's client is now, as HOST:PORT.
func (c CallingSession) Address() string {
	if c.session == nil {
		return ""
	}
	return c.session.channel().RemoteAddr().String()
}
