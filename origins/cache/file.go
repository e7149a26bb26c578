package cache

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// A file holds the value, then a CRC-32C for each block of it, then the file's own name, by which
// one that has got another's name is noticed.
const (
	blockSize = 32 << 10
	// asideSuffix ends the name of a file that is being written.
	asideSuffix = ".aside"
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	blocks     = sync.Pool{New: func() any { return new([blockSize]byte) }}
	errDamaged = errors.New("it does not hold what was written")
)

type (
	originID [8]byte
	// keyID is a digest of a key, which begins with that of its origin.
	keyID [24]byte
)

func originOf(origin string) originID {
	sum := sha256.Sum256([]byte(origin))
	return originID(sum[:])
}

func idOf(key Key) (id keyID) {
	origin := sha256.Sum256([]byte(key.Origin))
	sum := sha256.Sum256(append(origin[:], key.Name...))
	copy(id[copy(id[:], origin[:len(originID{})]):], sum[:])
	return id
}

func (id keyID) origin() originID { return originID(id[:]) }

// name is all that the name of a file says.
type name struct {
	key           keyID
	index, length int64
	// serial is greater for a file that was begun later.
	serial uint64
}

func (n name) String() string {
	return fmt.Sprintf("%x-%d-%d-%d", n.key[:], n.index, n.length, n.serial)
}

// parseName accepts only what String returns.
func parseName(text string) (n name, ok bool) {
	parts := strings.Split(text, "-")
	if len(parts) != 4 {
		return n, false
	}
	// A part that is malformed is spelt differently below.
	key, _ := hex.DecodeString(parts[0])
	copy(n.key[:], key)
	n.index, _ = strconv.ParseInt(parts[1], 10, 64)
	n.length, _ = strconv.ParseInt(parts[2], 10, 48)
	n.serial, _ = strconv.ParseUint(parts[3], 10, 63)
	return n, n.String() == text
}

func (n name) sumBytes() int64 { return (n.length + blockSize - 1) / blockSize * crc32.Size }

func (n name) fileSize() int64 { return n.length + n.sumBytes() + int64(len(n.String())) }

func (n name) trailer(value []byte) []byte {
	trailer := make([]byte, 0, n.fileSize()-n.length)
	for ; len(value) > 0; value = value[min(blockSize, len(value)):] {
		sum := crc32.Checksum(value[:min(blockSize, len(value))], castagnoli)
		trailer = binary.BigEndian.AppendUint32(trailer, sum)
	}
	return append(trailer, n.String()...)
}

// writeAside makes a file of parts, which appears whole or not at all.
func writeAside(path string, parts ...[]byte) error {
	const flags = os.O_WRONLY | os.O_CREATE | os.O_EXCL
	f, err := os.OpenFile(path+asideSuffix, flags, 0o600)
	if os.IsNotExist(err) {
		if err = os.MkdirAll(filepath.Dir(path), 0o700); err == nil {
			f, err = os.OpenFile(path+asideSuffix, flags, 0o600)
		}
	}
	if err != nil {
		return err
	}
	for _, part := range parts {
		if err == nil {
			_, err = f.Write(part)
		}
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // or else the next Open does
	}
	return err
}

// readFile fills p from a range that lies within the value. An error of reading, as against one of
// opening, wraps errDamaged.
func readFile(path string, n name, offset int64, p []byte) error {
	// With O_NONBLOCK package os saves four system calls on a regular file.
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	own := filepath.Base(path)
	trailer := make([]byte, n.sumBytes()+int64(len(own)))
	if _, err := f.ReadAt(trailer, n.length); err != nil {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	if string(trailer[n.sumBytes():]) != own {
		return errDamaged
	}
	for len(p) > 0 {
		filled, err := readSome(f, trailer, n.length, offset, p)
		if err != nil {
			return err
		}
		offset, p = offset+int64(filled), p[filled:]
	}
	return nil
}

// readSome reads whole blocks straight into p, or else the part of one block that p begins with.
func readSome(f io.ReaderAt, sums []byte, length, offset int64, p []byte) (int, error) {
	skip := offset % blockSize
	if offset+int64(len(p)) < length && skip == 0 && len(p) >= blockSize {
		p = p[:len(p)/blockSize*blockSize]
	}
	if end := offset + int64(len(p)); skip == 0 && (end == length || end%blockSize == 0) {
		return len(p), readBlocks(f, sums, offset, p)
	}
	buffer := blocks.Get().(*[blockSize]byte)
	defer blocks.Put(buffer)
	block := buffer[:min(blockSize, length-offset+skip)]
	if err := readBlocks(f, sums, offset-skip, block); err != nil {
		return 0, err
	}
	return copy(p, block[skip:]), nil
}

func readBlocks(f io.ReaderAt, sums []byte, offset int64, p []byte) error {
	if _, err := f.ReadAt(p, offset); err != nil {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	for sums = sums[offset/blockSize*crc32.Size:]; len(p) > 0; sums = sums[crc32.Size:] {
		n := min(blockSize, len(p))
		if crc32.Checksum(p[:n], castagnoli) != binary.BigEndian.Uint32(sums) {
			return errDamaged
		}
		p = p[n:]
	}
	return nil
}
