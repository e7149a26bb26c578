package member

import (
	"time"

	"quorate/leases"
	"quorate/node"
)

// Below the least, a write to an ordinary disk looks like a lost leader. Above the most, a silent one always outlasts the serving leases.
const (
	minHeartbeatTimeout = 100 * time.Millisecond
	maxHeartbeatTimeout = leases.ServingLeaseTTL
	maxElectionTimeout  = 2 * maxHeartbeatTimeout
)

// timing is the profile, with the time-outs that were given in place of its own.
func (r raftSettings) timing() (node.Timing, error) {
	profile, err := node.TimingProfile(r.Timing)
	if err != nil {
		return node.Timing{}, err
	}
	return profile.With(r.HeartbeatTimeout, r.ElectionTimeout), nil
}

func (r raftSettings) checkTiming(f *findings) {
	oneOf(f, "raft.timing", r.Timing, "lan", "wan")
	if r.HeartbeatTimeout != 0 {
		between(f, "raft.heartbeatTimeout", r.HeartbeatTimeout, minHeartbeatTimeout, maxHeartbeatTimeout)
	}
	if r.ElectionTimeout == 0 {
		return
	}
	between(f, "raft.electionTimeout", r.ElectionTimeout, minHeartbeatTimeout, maxElectionTimeout)
	if t, err := r.timing(); err == nil && t.Election < t.Heartbeat {
		f.add("raft.electionTimeout", "must be at least raft.heartbeatTimeout, which is %v, got %v: raise it, or leave it out", t.Heartbeat, t.Election)
	}
}
