package node

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/pki"
	peerv1 "quorate/proto/quorate/peer/v1"
)

// A connection between members begins, after TLS, with streamHello, the caller's Hello, and the byte that says what it carries. The other side answers with its
// own Hello, also to one that it refuses, so that both can say why. A Hello is its length in four bytes, big endian, and then the message.
//
// A version without the handshake sends that last byte alone, and closes a connection that begins with streamHello.

// maxHelloBytes bounds a Hello. One with the most members and founders that there can be has less than half of it.
const maxHelloBytes = 64 << 10

func appendHello(b []byte, hello *peerv1.Hello) ([]byte, error) {
	return proto.MarshalOptions{}.MarshalAppend(binary.BigEndian.AppendUint32(b, uint32(proto.Size(hello))), hello)
}

func readHello(r io.Reader) (*peerv1.Hello, error) {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if size > maxHelloBytes {
		return nil, fmt.Errorf("a hello of %d bytes, more than %d", size, maxHelloBytes)
	}
	b, hello := make([]byte, size), &peerv1.Hello{}
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	return hello, proto.Unmarshal(b, hello)
}

func readByte(r io.Reader) (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	return b[0], err
}

// memberConn is a connection that another member has opened.
type memberConn struct {
	net.Conn
	caller Caller
	// admit, if set, is asked whenever bytes came: the caller may have been removed since the handshake.
	admit func(Caller) error
}

// Read implements net.Conn.
func (c *memberConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && c.admit != nil {
		if err := c.admit(c.caller); err != nil {
			return 0, err
		}
	}
	return n, err
}

// identify finds out who called, by certificate where there are any, and what for.
func (t *NetTransport) identify(raw net.Conn) (_ net.Conn, kind byte, err error) {
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, 0, err
	}
	conn := &memberConn{Conn: raw}
	if tracked, ok := raw.(*pki.Conn); ok {
		if conn.Conn, conn.caller.Member, err = t.acceptTLS(tracked); err != nil {
			return nil, 0, err
		}
	}
	if kind, err = readByte(conn); err != nil {
		return nil, 0, err
	}
	switch kind {
	case streamHello:
		kind, err = t.answerHello(conn)
	case streamRaft, streamPeer:
		err = t.host.Meet(t.ctx, conn.caller)
	}
	if err != nil {
		return nil, 0, err
	}
	switch kind {
	case streamRaft:
		conn.admit = t.host.Admit
	case streamPeer:
		conn.Conn = draining(conn.Conn)
	}
	return conn, kind, raw.SetDeadline(time.Time{})
}

// acceptTLS secures a connection, and returns the member that its certificate names.
func (t *NetTransport) acceptTLS(tracked *pki.Conn) (net.Conn, string, error) {
	secured := tls.Server(tracked, t.creds.MemberServerTLS())
	if err := secured.HandshakeContext(t.ctx); err != nil {
		return nil, "", err
	}
	chain := secured.ConnectionState().PeerCertificates
	if len(chain) == 0 {
		return nil, "", errors.New("no certificate")
	}
	identity, err := pki.IdentityOf(chain[0])
	return secured, identity.Name, errors.Join(err, tracked.Secured(chain))
}

func (t *NetTransport) answerHello(conn *memberConn) (kind byte, err error) {
	if conn.caller.Hello, err = readHello(conn); err != nil {
		return 0, err
	}
	if kind, err = readByte(conn); err != nil {
		return 0, err
	}
	if t.creds == nil {
		conn.caller.Member = conn.caller.Hello.GetMember()
	}
	ctx, cancel := context.WithTimeout(t.ctx, handshakeTimeout)
	defer cancel()
	refused := t.host.Meet(ctx, conn.caller)
	hello, err := t.host.Hello(ctx, conn.caller.Member)
	if err != nil {
		return 0, err
	}
	b, err := appendHello(nil, hello)
	if err == nil {
		_, err = conn.Write(b)
	}
	return kind, errors.Join(refused, err)
}

// Handshake implements Transport.
func (t *NetTransport) Handshake(ctx context.Context, id, target string) (*peerv1.Hello, error) {
	conn, hello, err := t.handshake(ctx, id, target, streamLife)
	if err != nil {
		return nil, err
	}
	_ = conn.Close()
	return hello, nil
}

// dial opens a connection of a kind to a member.
func (t *NetTransport) dial(ctx context.Context, id, target string, kind byte) (net.Conn, error) {
	conn, _, err := t.handshake(ctx, id, target, kind)
	if kind == streamPeer {
		return draining(conn), err
	}
	return conn, err
}

func (t *NetTransport) handshake(ctx context.Context, id, target string, kind byte) (_ net.Conn, _ *peerv1.Hello, err error) {
	mine, err := t.host.Hello(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	shown := t.ownCertificate()
	defer func() { t.noteHandshake(mine.GetMember(), id, shown, err) }()
	first, err := appendHello([]byte{streamHello}, mine)
	if err != nil {
		return nil, nil, err
	}
	conn, err := t.connect(ctx, id, target, append(first, kind)...)
	if err != nil {
		return nil, nil, err
	}
	theirs, err := readWithin(ctx, conn, readHello)
	if err != nil {
		_ = conn.Close()
		if !t.lacksHandshake(ctx, id, target) {
			return nil, nil, err
		}
		if conn, err = t.connect(ctx, id, target, kind); err != nil {
			return nil, nil, err
		}
		theirs = nil
	}
	if err := t.host.Meet(ctx, Caller{Member: id, Hello: theirs}); err != nil {
		_ = conn.Close()
		return nil, nil, err
	}
	_ = conn.SetDeadline(time.Time{})
	return conn, theirs, nil
}

// readWithin ends a read when ctx does.
func readWithin[T any](ctx context.Context, conn net.Conn, read func(io.Reader) (T, error)) (T, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	return read(conn)
}

// lacksHandshake says whether a member is of a version without the handshake: such a one answers a liveness connection with another byte. That a connection broke doesn't tell.
func (t *NetTransport) lacksHandshake(ctx context.Context, id, target string) bool {
	conn, err := t.connect(ctx, id, target, streamLife)
	if err != nil {
		return false
	}
	defer conn.Close()
	answer, err := readWithin(ctx, conn, readByte)
	return err == nil && answer == streamLife
}

// connect opens a connection to a member and sends its first bytes. It leaves the deadline of the handshake on it.
func (t *NetTransport) connect(ctx context.Context, id, target string, first ...byte) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", target)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	if t.creds != nil {
		tracked := t.creds.Track(conn, pki.DialledMember)
		secured := tls.Client(tracked, t.clientTLS(id))
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, err
		}
		if err := tracked.Secured(secured.ConnectionState().PeerCertificates); err != nil {
			return nil, err // It is being closed.
		}
		conn = secured
	}
	if _, err := conn.Write(first); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}
