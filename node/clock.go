package node

import (
	"time"

	"quorate/clock"
)

// Clock gives the readings that a leader stamps on entries.
type Clock interface {
	// Elapsed is a monotonic reading since some fixed moment: only differences mean anything.
	Elapsed() time.Duration
	// Wall is the wall time, recorded for people only.
	Wall() time.Time
}

type systemClock struct{ *clock.Monotonic }

// NewSystemClock returns the machine's clock. Its Elapsed doesn't follow changes of the wall clock, and counts suspensions.
func NewSystemClock() Clock { return systemClock{clock.New()} }

func (c systemClock) Wall() time.Time { return time.Now() }
