package places

import (
	"errors"
	"net"
)

// MaxStrangerBytes is how much is read from a stranger. A handshake with a long chain of
// certificates takes a quarter of it; TLS alone would keep four times as much.
const MaxStrangerBytes = 64 << 10

var errStrangerBytes = errors.New("places: the connection sent too much without showing an identity")

// Conn is a connection that gives its place back when it is closed.
type Conn struct {
	net.Conn
	*Place
	read int // as a stranger
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	if c.identified.Load() {
		return c.Conn.Read(b)
	}
	if c.read >= MaxStrangerBytes {
		c.table.mu.Lock()
		c.table.expel(c.Place, StrangerBytes)
		c.table.mu.Unlock()
		return 0, errors.Join(errStrangerBytes, c.Conn.Close())
	}
	n, err := c.Conn.Read(b)
	c.read += n
	return n, err
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.Leave()
	return c.Conn.Close()
}
