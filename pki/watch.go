package pki

import (
	"context"
	"crypto/x509"
	"slices"
	"time"
)

// lookInterval lies between two looks at the files and the clock.
const lookInterval = 250 * time.Millisecond

// SetRevoked sets what says why somebody with a verified chain is refused all the same. It must be
// set before the credentials are used.
func (c *Credentials) SetRevoked(revoked func(Identity, []*x509.Certificate) error) {
	c.revoked = revoked
}

// unrevoked returns the first of the chains of which nothing is revoked.
func (c *Credentials) unrevoked(who Identity, chains [][]*x509.Certificate) (_ []*x509.Certificate, err error) {
	for _, chain := range chains {
		if err = c.crls.check(chain); err == nil && c.revoked != nil {
			err = c.revoked(who, chain)
		}
		if err == nil {
			return chain, nil
		}
	}
	return nil, err
}

// Watch ends the tracked connections of those who are revoked or listed in a CRL, whose chain has
// expired, or whose authority has left the file, until ctx ends. changed returns a channel that is
// closed when the function of SetRevoked may next answer differently.
func (c *Credentials) Watch(ctx context.Context, changed func() <-chan struct{}) {
	looks := time.NewTicker(lookInterval)
	defer looks.Stop()
	for next, listsChanged := changed(), true; ; {
		m := c.get()
		listsChanged = c.crls.reload(m, c.now()) || listsChanged
		for conn := range c.open.Range {
			conn.(*Conn).judge(m, listsChanged, lingerOpen)
		}
		select {
		case <-next:
			next, listsChanged = changed(), true
		case <-looks.C:
			listsChanged = false
		case <-ctx.Done():
			return
		}
	}
}

// Peers returns those whose tracked connections are accepted, from the oldest connection to the
// newest, and then this process itself.
func (c *Credentials) Peers() (peers []Peer) {
	var conns []*Conn
	for conn := range c.open.Range {
		conns = append(conns, conn.(*Conn))
	}
	slices.SortFunc(conns, func(a, b *Conn) int { return a.since.Compare(b.since) })
	for _, conn := range conns {
		conn.mu.Lock()
		if conn.peer.Chain != nil && conn.refused.Err() == nil {
			peers = append(peers, Peer{conn.peer.Identity, conn.peer.Chain, conn.RemoteAddr().String()})
		}
		conn.mu.Unlock()
	}
	m := c.get()
	return append(peers, Peer{Identity: m.identity, Chain: m.chain})
}
