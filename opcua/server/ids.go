package server

import (
	"math"
	"math/rand/v2"
	"sync/atomic"
)

// idSource gives the identifiers of one kind. They count on from a place that each process draws:
// after a restart or a fail-over clients ask for the ids that they had, and must not find another
// client's under them (Part 4 §5.14.2.2).
type idSource struct {
	origin uint32
	given  atomic.Uint32
}

func newIDSource() *idSource { return &idSource{origin: rand.Uint32()} }

// next returns an identifier that is not 0, and that no one had before. When all are used up it
// returns 0, for ever: none is given twice.
func (s *idSource) next() uint32 {
	for {
		n := s.given.Load()
		if n == math.MaxUint32 {
			return 0
		}
		if s.given.CompareAndSwap(n, n+1) {
			return uint32((uint64(s.origin)+uint64(n))%math.MaxUint32) + 1
		}
	}
}
