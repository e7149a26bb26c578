package history

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"hash/fnv"
	"io"
	"slices"
	"sort"

	"quorate/opcua/space"
)

// A segment is the same in memory and in its file:
//
//	magic, and the number of runs
//	for each run, by hash: the hash of its node (8 bytes), where it begins, its length, its checksum
//	the runs, each behind its NodeId as text and the length of that
//
// A run is found by bisection, so a file costs no memory. Numbers are little-endian, of 4 bytes.
const (
	magic      = "QHS1"
	headerSize = len(magic) + 4
	entrySize  = 20
)

// run is the records of one node.
type run struct {
	node    space.Key
	records []byte

	label []byte
	hash  uint64
}

// labelOf returns what stands before a node's records, and its hash.
func labelOf(node space.Key) ([]byte, uint64) {
	text := node.String()
	label := append(binary.AppendUvarint(make([]byte, 0, len(text)+2), uint64(len(text))), text...)
	h := fnv.New64a()
	_, _ = h.Write(label) // It never fails.
	return label, h.Sum64()
}

func encodeSegment(runs []run) []byte {
	at := headerSize + len(runs)*entrySize
	size := at
	for i := range runs {
		r := &runs[i]
		r.label, r.hash = labelOf(r.node)
		size += len(r.label) + len(r.records)
	}
	slices.SortFunc(runs, func(a, b run) int { return cmp.Compare(a.hash, b.hash) })
	data := make([]byte, at, size)
	binary.LittleEndian.PutUint32(data[copy(data, magic):], uint32(len(runs)))
	for i, r := range runs {
		begin := len(data)
		data = append(append(data, r.label...), r.records...)
		entry := data[headerSize+i*entrySize:]
		binary.LittleEndian.PutUint64(entry, r.hash)
		binary.LittleEndian.PutUint32(entry[8:], uint32(begin))
		binary.LittleEndian.PutUint32(entry[12:], uint32(len(data)-begin))
		binary.LittleEndian.PutUint32(entry[16:], crc32.ChecksumIEEE(data[begin:]))
	}
	return data
}

// findRun returns the records of a node in a segment, nil if it has none or they are damaged.
func findRun(from io.ReaderAt, size int64, label []byte, hash uint64) []byte {
	var header [headerSize]byte
	if _, err := from.ReadAt(header[:], 0); err != nil || string(header[:len(magic)]) != magic {
		return nil
	}
	count := int(min(int64(binary.LittleEndian.Uint32(header[len(magic):])), size/entrySize))
	var entry [entrySize]byte
	read := func(i int) bool {
		_, err := from.ReadAt(entry[:], int64(headerSize+i*entrySize))
		return err == nil
	}
	first := sort.Search(count, func(i int) bool { return !read(i) || binary.LittleEndian.Uint64(entry[:]) >= hash })
	for i := first; i < count && read(i) && binary.LittleEndian.Uint64(entry[:]) == hash; i++ {
		begin, length := int64(binary.LittleEndian.Uint32(entry[8:])), int64(binary.LittleEndian.Uint32(entry[12:]))
		if begin+length > size {
			continue
		}
		data := make([]byte, length)
		if _, err := from.ReadAt(data, begin); err != nil || crc32.ChecksumIEEE(data) != binary.LittleEndian.Uint32(entry[16:]) {
			continue
		}
		if records, ok := bytes.CutPrefix(data, label); ok {
			return records
		}
	}
	return nil
}
