package redundancy

import (
	"fmt"
	"time"
)

// Settings are the numbers that an operator may change. A zero means the default.
type Settings struct {
	ProbeInterval time.Duration // between probes of one peer: 2 s
	ProbeTimeout  time.Duration // of one probe: 1 s
	FailedSamples int           // consecutive failed samples that make a peer unreachable: 3
	GoodSamples   int           // consecutive good samples that make it reachable again: 1
	RecoverDwell  time.Duration // least time in Recovering: 60 s
	SelfTestNode  string        // NodeId that must be read once to leave Recovering: i=2258, CurrentTime
}

// Limits of the settings.
const (
	MinProbeInterval = 10 * time.Millisecond
	MaxProbeInterval = time.Minute
	MinProbeTimeout  = time.Millisecond
	MaxProbeTimeout  = time.Minute
	MaxSamples       = 100
	MaxRecoverDwell  = time.Hour
)

func (s Settings) withDefaults() (Settings, error) {
	if s.ProbeInterval == 0 {
		s.ProbeInterval = 2 * time.Second
	}
	if s.ProbeTimeout == 0 {
		s.ProbeTimeout = time.Second
	}
	if s.FailedSamples == 0 {
		s.FailedSamples = 3
	}
	if s.GoodSamples == 0 {
		s.GoodSamples = 1
	}
	if s.RecoverDwell == 0 {
		s.RecoverDwell = time.Minute
	}
	if s.SelfTestNode == "" {
		s.SelfTestNode = "i=2258"
	}
	switch {
	case s.ProbeInterval < MinProbeInterval || s.ProbeInterval > MaxProbeInterval:
		return s, fmt.Errorf("redundancy.probeInterval: %v is not within %v and %v", s.ProbeInterval, MinProbeInterval, MaxProbeInterval)
	case s.ProbeTimeout < MinProbeTimeout || s.ProbeTimeout > MaxProbeTimeout:
		return s, fmt.Errorf("redundancy.probeTimeout: %v is not within %v and %v", s.ProbeTimeout, MinProbeTimeout, MaxProbeTimeout)
	case s.FailedSamples < 1 || s.FailedSamples > MaxSamples:
		return s, fmt.Errorf("redundancy.failedSamples: %d is not within 1 and %d", s.FailedSamples, MaxSamples)
	case s.GoodSamples < 1 || s.GoodSamples > MaxSamples:
		return s, fmt.Errorf("redundancy.goodSamples: %d is not within 1 and %d", s.GoodSamples, MaxSamples)
	case s.RecoverDwell < 0 || s.RecoverDwell > MaxRecoverDwell:
		return s, fmt.Errorf("redundancy.recoverDwell: %v is not within 0 and %v", s.RecoverDwell, MaxRecoverDwell)
	}
	if err := checkNodeID(s.SelfTestNode); err != nil {
		return s, fmt.Errorf("redundancy.witnessNode: %w", err)
	}
	return s, nil
}
