package node

import (
	"context"
	"errors"
	"net"
	"sync/atomic"

	grpccredentials "google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	peerv1 "quorate/proto/quorate/peer/v1"
)

// Caller is who is at the other end of a connection between members.
type Caller struct {
	// Member is the id in its certificate or, where there are none, in its Hello. It is empty without either.
	Member string
	// Hello is what it said in the handshake, nil if it is of a version without one.
	Hello *peerv1.Hello
	// Conn tells connections apart: none gets the number of an earlier one. 0 is no connection, but this process or a test.
	Conn uint64
}

// AuthType implements grpccredentials.AuthInfo: the peer service finds its caller there.
func (Caller) AuthType() string { return "member" }

// callerOf returns who asks.
func callerOf(ctx context.Context) Caller {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(Caller); ok {
			return c
		}
	}
	return Caller{}
}

// callers tells the peer service who is on each connection: identify has done the handshake by then.
type callers struct{ last *atomic.Uint64 }

// ServerHandshake implements grpccredentials.TransportCredentials.
func (c callers) ServerHandshake(conn net.Conn) (net.Conn, grpccredentials.AuthInfo, error) {
	if tracked, ok := conn.(*trackedConn); ok {
		if known, ok := tracked.Conn.(*memberConn); ok {
			who := known.caller
			who.Conn = c.last.Add(1)
			return conn, who, nil
		}
	}
	return nil, nil, errors.New("no handshake")
}

// ClientHandshake implements grpccredentials.TransportCredentials: this side only accepts.
func (callers) ClientHandshake(context.Context, string, net.Conn) (net.Conn, grpccredentials.AuthInfo, error) {
	return nil, nil, errors.ErrUnsupported
}

// Info implements grpccredentials.TransportCredentials.
func (callers) Info() grpccredentials.ProtocolInfo {
	return grpccredentials.ProtocolInfo{SecurityProtocol: "member"}
}

// Clone implements grpccredentials.TransportCredentials.
func (c callers) Clone() grpccredentials.TransportCredentials { return c }

// OverrideServerName implements grpccredentials.TransportCredentials.
func (callers) OverrideServerName(string) error { return errors.ErrUnsupported }
