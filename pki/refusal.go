package pki

import (
	"crypto/tls"
	"crypto/x509"
	"net"
)

// OnRefusal sets what is told of each caller whose certificate a listener refuses in the handshake.
// Nothing in that certificate is proven. It must be set before the credentials are used.
func (c *Credentials) OnRefusal(f func(from net.Addr, shown *x509.Certificate, why error)) {
	c.onRefusal = f
}

// tellRefusals gives each handshake of a listener a configuration of its own, since what verifies a
// caller is not told his address.
func (c *Credentials) tellRefusals(config *tls.Config) {
	if c.onRefusal == nil {
		return
	}
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		own := config.Clone()
		own.VerifyConnection = func(state tls.ConnectionState) error {
			err := config.VerifyConnection(state)
			if err != nil && len(state.PeerCertificates) > 0 {
				c.onRefusal(hello.Conn.RemoteAddr(), state.PeerCertificates[0], err)
			}
			return err
		}
		return own, nil
	}
}
