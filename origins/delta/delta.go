// Package delta finds blocks of an earlier version of a file in a later one, wherever they have
// moved, so that only the rest is fetched. A rolling sum, which costs little at each offset, says
// where a block may be, and SHA-256 whether it is.
package delta

import (
	"context"
	"crypto/sha256"
	"io"
	"slices"

	"quorate/origins/driver"
)

const (
	// multiplier is the base of the rolling sum, a polynomial modulo 2^64. Members exchange sums, and
	// keep them, so it must not change.
	multiplier = 0x9e3779b97f4a7c15
	// MaxFalseAlarms is how often a rolling sum may fit bytes that are not its block before that is
	// given up. Otherwise a run of equal bytes could cost a SHA-256 of a block at each offset.
	MaxFalseAlarms = 8
	// filterBits is how many of a sum's top bits say whether it is worth looking up.
	filterBits = 18
	// pieceSize is how much is read at a time.
	pieceSize = 128 << 10
)

// Sum describes a block. Only one of driver.BlockSize bytes can be found.
func Sum(block []byte) driver.Block {
	var rolling uint64
	for _, b := range block {
		rolling = (rolling + uint64(b)) * multiplier
	}
	return driver.Block{Rolling: rolling, SHA256: sha256.Sum256(block)}
}

// Find returns for each block the first offset at which r has its bytes, or -1. It reads until all
// are found or r ends, and holds little more than one block in memory.
func Find(ctx context.Context, r io.Reader, blocks []driver.Block) ([]int64, error) {
	return find(ctx, r, blocks, driver.BlockSize)
}

func find(ctx context.Context, r io.Reader, blocks []driver.Block, size int) ([]int64, error) {
	s := newSearch(blocks, size)
	piece := make([]byte, pieceSize)
	for len(s.wanted) > 0 {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		n, err := r.Read(piece)
		s.feed(ctx, piece[:n])
		if err == io.EOF {
			break
		} else if err != nil {
			return nil, err
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return s.offsets, nil
}

// candidates are the blocks with one rolling sum that were not found yet.
type candidates struct {
	indexes     []int
	falseAlarms int
}

type search struct {
	blocks  []driver.Block
	offsets []int64
	wanted  map[uint64]*candidates
	// filter counts the wanted sums by their top bits. A count that is at its most stays there.
	filter *[1 << filterBits]uint8

	window  []byte // the last bytes, as a ring; zeros before the first, which add nothing to a sum
	seen    int64
	rolling uint64 // of the window
	weight  uint64 // of the window's oldest byte in that
}

func newSearch(blocks []driver.Block, size int) *search {
	s := &search{
		blocks: blocks, offsets: make([]int64, len(blocks)), wanted: map[uint64]*candidates{},
		filter: new([1 << filterBits]uint8), window: make([]byte, size), weight: 1,
	}
	for range size {
		s.weight *= multiplier
	}
	for i, b := range blocks {
		s.offsets[i] = -1
		if s.wanted[b.Rolling] == nil {
			s.wanted[b.Rolling] = &candidates{}
			s.count(b.Rolling, 1)
		}
		s.wanted[b.Rolling].indexes = append(s.wanted[b.Rolling].indexes, i)
	}
	return s
}

func (s *search) count(rolling uint64, by int) {
	if n := &s.filter[rolling>>(64-filterBits)]; *n < 255 {
		*n = uint8(int(*n) + by)
	}
}

func (s *search) feed(ctx context.Context, p []byte) {
	for len(p) > 0 {
		p = p[s.roll(p):]
		if c := s.wanted[s.rolling]; c != nil && s.seen >= int64(len(s.window)) && ctx.Err() == nil {
			s.compare(c)
		}
	}
}

// roll moves the window over p until its sum may be a wanted one, or the ring wraps, and returns by
// how many bytes.
func (s *search) roll(p []byte) int {
	ring := s.window[s.seen%int64(len(s.window)):]
	p = p[:min(len(p), len(ring))]
	rolling, weight, filter := s.rolling, s.weight, s.filter
	for i, b := range p {
		rolling = (rolling + (uint64(b) - uint64(ring[i])*weight)) * multiplier
		if filter[rolling>>(64-filterBits)] != 0 {
			p = p[:i+1]
			break
		}
	}
	s.rolling = rolling
	s.seen += int64(copy(ring, p))
	return len(p)
}

// compare notes which of the candidates the window is.
func (s *search) compare(c *candidates) {
	oldest := s.seen % int64(len(s.window))
	h := sha256.New()
	h.Write(s.window[oldest:])
	h.Write(s.window[:oldest])
	sum := [sha256.Size]byte(h.Sum(nil))
	before := len(c.indexes)
	c.indexes = slices.DeleteFunc(c.indexes, func(i int) bool {
		if s.blocks[i].SHA256 != sum {
			return false
		}
		s.offsets[i] = s.seen - int64(len(s.window))
		return true
	})
	if len(c.indexes) == before {
		c.falseAlarms++
	}
	if len(c.indexes) == 0 || c.falseAlarms == MaxFalseAlarms {
		delete(s.wanted, s.rolling)
		s.count(s.rolling, -1)
	}
}
