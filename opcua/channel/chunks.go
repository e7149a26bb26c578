package channel

import (
	"bytes"
	"encoding/binary"
)

// blankHeader keeps the place of a chunk's header while the message behind it is encoded.
var blankHeader [symmetricHeader]byte

// envelope is what all chunks of one message have in their headers, beside the token.
type envelope struct {
	kind                 string // MSG or CLO
	channelID, requestID uint32
}

// sealMessage turns the message at base, which has a blankHeader in front, into chunks that each
// hold at most room bytes of it, numbered on from sequence (Part 6 §6.7.2).
func (t *token) sealMessage(buf []byte, base, room int, e envelope, sequence *uint32) []byte {
	seal := func(buf []byte, start int, final byte) []byte {
		b := buf[start:]
		copy(b, e.kind)
		b[3] = final
		binary.LittleEndian.PutUint32(b[8:], e.channelID)
		binary.LittleEndian.PutUint32(b[12:], t.id)
		binary.LittleEndian.PutUint32(b[16:], advance(sequence))
		binary.LittleEndian.PutUint32(b[20:], e.requestID)
		return t.send.seal(buf, start)
	}
	if len(buf)-base-symmetricHeader <= room {
		return seal(buf, base, 'F')
	}
	body := bytes.Clone(buf[base+symmetricHeader:])
	for buf = buf[:base]; len(body) > 0; {
		n, final := min(room, len(body)), byte('C')
		if n == len(body) {
			final = 'F'
		}
		start := len(buf)
		buf, body = seal(append(append(buf, blankHeader[:]...), body[:n]...), start, final), body[n:]
	}
	return buf
}

// advance moves a sequence number on, and returns it.
func advance(sequence *uint32) uint32 {
	if *sequence > lastSequence {
		*sequence = 0
	}
	*sequence++
	return *sequence
}

// follows lets sequence numbers grow by one, and start again below 1024 near the end of their
// range (Part 6 §6.7.2.4).
func follows(last, n uint32) bool {
	return n == last+1 && n != 0 || last >= lastSequence && n < firstWrapped
}
