package server

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

const (
	simTags     = 3
	simPatience = time.Second
)

// The ways in which a client loses its server.
const (
	simKilled     = iota // both connections end at once
	simCut               // the cable falls silent, and the client has the server for less than its patience
	simDrained           // the client leaves, and the cable is sound
	simResetFirst        // the cable is reset, and the server goes on for a while
	simGivenUp           // the cable is silent for longer than the patience
	simHealed            // it is reset and joined again, some time before the server is killed
	simFaults
)

// mirrorSim has tags count up, seen by two servers that lag and stamp as the seed says.
type mirrorSim struct {
	*twins
	rng     *rand.Rand
	servers [2]*twin
	cables  [2]*cable // from each server
	lag     [2]time.Duration
	skew    [2]time.Duration
	counted [2]int64
	period  time.Duration
	latency time.Duration
	began   time.Time
	last    int64 // the tags stop at it
	client  *rover
}

func (s *mirrorSim) upTo(d time.Duration) time.Duration { return time.Duration(s.rng.Int64N(int64(d))) }

// run lets time pass. A client that is away reads nothing.
func (s *mirrorSim) run(d time.Duration, away bool) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		pass(time.Millisecond + s.upTo(14*time.Millisecond))
		for i, server := range s.servers {
			for ; s.counted[i] < min(int64((time.Since(s.began)-s.lag[i])/s.period), s.last); s.counted[i]++ {
				for tag := range simTags {
					server.feed.set(tag, s.counted[i]+1, s.began.Add(time.Duration(s.counted[i]+1)*s.period+s.skew[i]))
				}
			}
		}
		if !away {
			s.client.poll()
		}
	}
}

// failOver moves the client away from a server, and joins the two again after that.
func (s *mirrorSim) failOver(from, fault int) {
	c, to := s.cables[from], 1-from
	switch fault {
	case simCut:
		c.silence()
		s.run(s.upTo(simPatience-100*time.Millisecond), false)
	case simResetFirst:
		c.reset()
		s.run(s.upTo(time.Second), false)
	case simGivenUp:
		c.silence()
		s.run(simPatience+s.upTo(time.Second), false)
	case simHealed:
		c.reset()
		s.run(s.upTo(time.Second), false)
		c = s.join(s.servers[from], s.servers[to], s.latency)
		s.run(200*time.Millisecond+s.upTo(time.Second), false)
	}
	s.run(s.upTo(150*time.Millisecond), true) // What is sent now is lost on its way.
	if fault != simDrained {
		c.reset()
		s.cables[to].reset()
	}
	s.run(s.upTo(400*time.Millisecond), true)
	s.client.move(s.servers[to], s.rng.IntN(2) == 0)
	s.run(s.upTo(time.Second), false)
	if fault != simDrained {
		s.cables[from] = s.join(s.servers[from], s.servers[to], s.latency)
		s.cables[to] = s.join(s.servers[to], s.servers[from], s.latency)
	}
	s.run(maxLag+2*s.period+s.upTo(time.Second), false)
	if old := s.servers[from]; old.mirror.Stats().Shadows != 1 || old.v.engine.subscriptions.Load() != 1 {
		s.t.Errorf("the former server has %+v", old.mirror.Stats())
	}
}

// TestMirrorSimulation has a client go to and fro between two servers whose link breaks at any
// point: no number is missing, and none comes twice unmarked.
func TestMirrorSimulation(t *testing.T) {
	for seed := range uint64(72) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inTwins(t, func(t *testing.T, w *twins) { simulateMirror(t, w, seed) })
		})
	}
}

func simulateMirror(t *testing.T, w *twins, seed uint64) {
	s := &mirrorSim{twins: w, rng: rand.New(rand.NewPCG(seed, 30)), began: time.Now(), last: 1 << 60}
	s.period = []time.Duration{30, 100, 700}[s.rng.IntN(3)] * time.Millisecond
	s.latency = s.upTo(10 * time.Millisecond)
	for i := range s.servers {
		s.servers[i] = w.server(fmt.Sprint(i), Limits{}, MirrorConfig{Patience: func(net.Addr) time.Duration { return simPatience }})
		s.lag[i] = s.upTo(900 * time.Millisecond)
	}
	s.skew[1] = []time.Duration{0, 3 * time.Millisecond, time.Hour, -time.Hour}[s.rng.IntN(4)]
	for i := range s.servers {
		s.cables[i] = w.join(s.servers[i], s.servers[1-i], s.latency)
	}
	sub, _ := s.servers[0].watchTags(simTags, 200, []ua.TimestampsToReturn{ua.TimestampsToReturnBoth, ua.TimestampsToReturnNeither}[s.rng.IntN(2)])
	s.client = s.servers[0].rover(t, sub)
	s.run(100*time.Millisecond+s.upTo(3*time.Second), false)
	var faults []int
	for round := range 3 {
		faults = append(faults, (int(seed)+round*s.rng.IntN(simFaults))%simFaults)
		s.failOver(round%2, faults[round])
	}
	s.last = max(s.counted[0], s.counted[1])
	s.run(2*time.Second, false)
	for tag := range uint32(simTags) {
		var next int64 = 1
		for i, v := range s.client.got[tag] {
			if v.value > next || v.value < next && !v.marked {
				t.Fatalf("faults %v, lag %v, skew %v, period %v: tag %d has %v where %d is due, after %v", faults, s.lag, s.skew, s.period, tag, v, next, s.client.got[tag][max(i-12, 0):i])
			}
			next = max(next, v.value+1)
		}
		if got := s.client.got[tag]; !slices.ContainsFunc(got[len(got)-1:], func(v seen) bool { return v.value == s.last }) {
			t.Fatalf("faults %v: tag %d ends with %v, and is %d", faults, tag, got[len(got)-1], s.last)
		}
	}
}
