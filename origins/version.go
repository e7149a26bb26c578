package origins

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"time"
)

// version is what a read pins. As a token it is understood by every member.
type version struct {
	size     int64
	modified time.Time
	// sha256 is in hexadecimal, or empty.
	sha256 string
	// origin and tag are hashes of the origin's name in the cache, and of the driver's tag.
	origin, tag uint32
}

// same says whether two replicas hold the same bytes: by size and checksum, else by size and time
// at the coarser clock. An origin's own word that the file has changed counts more than either.
func (v version) same(w version) bool {
	switch {
	case v.size != w.size:
		return false
	case v.origin == w.origin && (v.tag != w.tag || !v.modified.Equal(w.modified)):
		return false
	case v.sha256 != "" && w.sha256 != "":
		return v.sha256 == w.sha256
	default:
		return sameTime(v.modified, w.modified)
	}
}

// sameTime compares at the coarser of two clocks. The last digits that are zero show a clock's
// step, also that of the tool which copied the file.
func sameTime(a, b time.Time) bool {
	step := time.Second
	for a.Nanosecond()%int(step) != 0 && b.Nanosecond()%int(step) != 0 {
		step /= 10
	}
	return a.Truncate(step).Equal(b.Truncate(step))
}

func shortHash(s string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(s)) // A hash takes everything.
	return h.Sum32()
}

// tokenBytes is the length of a token without a checksum.
const tokenBytes = 28

func (v version) token() string {
	b := binary.BigEndian.AppendUint64(nil, uint64(v.size))
	b = binary.BigEndian.AppendUint64(b, uint64(v.modified.Unix()))
	for _, n := range []uint32{uint32(v.modified.Nanosecond()), v.origin, v.tag} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	if sum, err := hex.DecodeString(v.sha256); err == nil {
		b = append(b, sum...)
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

func parseVersion(token string) (version, error) {
	b, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(b) != tokenBytes && len(b) != tokenBytes+32 {
		return version{}, fmt.Errorf("%w version: give one that came with the file's description", ErrInvalid)
	}
	be := binary.BigEndian
	return version{
		size: int64(be.Uint64(b)), modified: time.Unix(int64(be.Uint64(b[8:])), int64(be.Uint32(b[16:]))),
		origin: be.Uint32(b[20:]), tag: be.Uint32(b[24:]), sha256: hex.EncodeToString(b[tokenBytes:]),
	}, nil
}
