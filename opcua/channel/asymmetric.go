package channel

import (
	"bytes"
	"crypto/rsa"
	"encoding/binary"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// asymmetric secures the OPN chunks of one side of a channel, the server's or the client's.
type asymmetric struct {
	policy *policy
	own    *rsa.PrivateKey
	peer   *rsa.PublicKey
}

// appendOpen appends a whole OPN chunk. The chain is the sender's, the thumbprint the receiver's.
func (a asymmetric) appendOpen(b, chain, thumbprint []byte, channelID, sequence, requestID uint32, msg any) ([]byte, error) {
	base := len(b)
	b = binary.LittleEndian.AppendUint32(append(b, "OPNF\x00\x00\x00\x00"...), channelID)
	b = appendField(b, []byte(a.policy.uri))
	if !a.policy.secure {
		chain, thumbprint = nil, nil
	}
	b = appendField(appendField(b, chain), thumbprint)
	headers := len(b) - base
	b = binary.LittleEndian.AppendUint32(b, sequence)
	b = binary.LittleEndian.AppendUint32(b, requestID)
	b, err := wire.AppendMessage(b, msg)
	if err != nil {
		return b, err
	}
	return a.seal(b, base, headers)
}

// open decrypts and verifies an OPN chunk, and returns it from its
// sequence number on. Every failure looks the same from outside.
func (a asymmetric) open(chunk []byte, headers int) ([]byte, error) {
	failed := ending{ua.StatusBadSecurityChecksFailed, RejectSecurity, "OpenSecureChannel message is not authentic"}
	plain := chunk[headers:]
	if a.policy.secure {
		decrypted, err := a.policy.decrypt(a.own, plain)
		sigLength := a.peer.Size()
		if err != nil || len(decrypted) < sequenceLength+1+sigLength {
			return nil, failed
		}
		// The signature covers the headers and what was encrypted.
		plain = decrypted[:len(decrypted)-sigLength]
		signed := append(bytes.Clone(chunk[:headers]), plain...)
		if a.policy.verify(a.peer, signed, decrypted[len(plain):]) != nil {
			return nil, failed
		}
		// Padding has a second byte of length where the key that encrypts is
		// longer than 2048 bits (Part 6 §6.7.2.5).
		padding := int(plain[len(plain)-1]) + 1
		if a.own.Size() > 256 {
			padding = int(plain[len(plain)-1])<<8 + int(plain[len(plain)-2]) + 2
		}
		if len(plain)-padding < sequenceLength {
			return nil, failed
		}
		plain = plain[:len(plain)-padding]
	}
	if len(plain) < sequenceLength {
		return nil, ending{ua.StatusBadDecodingError, RejectMalformed, "chunk is too short"}
	}
	return plain, nil
}

func appendField(b, field []byte) []byte {
	if field == nil {
		return append(b, 0xff, 0xff, 0xff, 0xff)
	}
	return append(binary.LittleEndian.AppendUint32(b, uint32(len(field))), field...)
}

// seal pads, signs and encrypts the OPN chunk that starts at base
// (Part 6 §6.7.2.5).
func (a asymmetric) seal(b []byte, base, headers int) ([]byte, error) {
	if !a.policy.secure {
		binary.LittleEndian.PutUint32(b[base+4:], uint32(len(b)-base))
		return b, nil
	}
	var (
		block     = a.policy.plainBlock(a.peer)
		sigLength = a.own.Size()
		lengths   = 1 // bytes that hold the length of the padding
	)
	if a.peer.Size() > 256 {
		lengths = 2
	}
	padding := (block - (len(b)-base-headers+lengths+sigLength)%block) % block
	b = append(b, byte(padding))
	b = append(b, bytes.Repeat([]byte{byte(padding)}, padding)...)
	if lengths == 2 {
		b = append(b, byte(padding>>8))
	}
	blocks := (len(b) - base - headers + sigLength) / block
	binary.LittleEndian.PutUint32(b[base+4:], uint32(headers+blocks*a.peer.Size()))
	sig, err := a.policy.sign(a.own, b[base:])
	if err != nil {
		return b, err
	}
	encrypted, err := a.policy.encrypt(a.peer, append(b[base+headers:len(b):len(b)], sig...))
	if err != nil {
		return b, err
	}
	return append(b[:base+headers], encrypted...), nil
}
