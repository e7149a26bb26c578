package smb

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync/atomic"
)

// What a login is judged by, from [MS-SMB2] 2.2.1, 2.2.4 and 2.2.6.
const (
	headerBytes         = 64
	commandNegotiate    = 0
	commandSessionSetup = 1
	dialect21           = 0x0210
	guestOrAnonymous    = 0x0003
)

// guard reads the answers of a login before the library does, which accepts SMB 2.0.2, and stops
// signing if the last answer makes the user a guest.
type guard struct {
	net.Conn
	refusal atomic.Pointer[error]

	unread   []byte
	loggedIn bool
}

func (g *guard) Read(p []byte) (int, error) {
	if len(g.unread) == 0 {
		if g.loggedIn {
			return g.Conn.Read(p)
		}
		if err := g.next(); err != nil {
			return 0, err
		}
	}
	n := copy(p, g.unread)
	g.unread = g.unread[n:]
	return n, nil
}

func (g *guard) next() error {
	frame := make([]byte, 4)
	if _, err := io.ReadFull(g.Conn, frame); err != nil {
		return err
	}
	frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame)&0xffffff)...)
	_, err := io.ReadFull(g.Conn, frame[4:])
	if err != nil {
		return err
	}
	if g.loggedIn, err = judge(frame[4:]); err != nil {
		g.refusal.Store(&err)
		return err
	}
	g.unread = frame
	return nil
}

// judge says whether a message ends the login, or why the server is refused.
func judge(message []byte) (loggedIn bool, err error) {
	le := binary.LittleEndian
	if len(message) < headerBytes+6 || string(message[:4]) != "\xfeSMB" || le.Uint32(message[20:]) != 0 {
		return false, errors.New("the server does not answer in SMB 2.1 or later")
	}
	if failed := le.Uint32(message[8:]) != 0; failed {
		return false, nil
	}
	switch body := message[headerBytes:]; le.Uint16(message[12:]) {
	case commandNegotiate:
		if le.Uint16(body[4:]) < dialect21 {
			return false, errors.New("the server offers only SMB 2.0: allow SMB 2.1 or later on it")
		}
	case commandSessionSetup:
		if le.Uint16(body[2:])&guestOrAnonymous != 0 {
			return false, errors.New("the server takes the user for a guest, who can't sign: check smb.user and the password")
		}
		return true, nil
	}
	return false, nil
}
