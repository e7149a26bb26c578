// Package history keeps the recent values of monitored nodes, for HistoryRead (OPC 10000-11).
//
// A value is appended to its node's run in memory, which waits for no disk and no reader. Now and
// then all runs are sealed into a segment (segment.go), which is never changed. The newest segments
// stay in memory, and all are written to files; the oldest go by age and by size. Nothing is
// synced: what a crash tears is known by its checksum, and left out.
package history

import (
	"cmp"
	"errors"
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// Defaults of Config.
const (
	DefaultDuration    = time.Hour
	DefaultMemoryBytes = 64 << 20
	DefaultDiskBytes   = 1 << 30
)

const (
	// MaxValueBytes bounds one value. A larger one is kept as BadEncodingLimitsExceeded.
	MaxValueBytes = 64 << 10
	// sealInterval is the longest that a value is in memory alone, and so what a crash may cost.
	sealInterval = time.Minute
	// longAgo is in the ticks of a record.
	longAgo = 5 * ticksPerSecond
	// shards divide the nodes, so that sealing holds up few of them at a time.
	shards = 64
)

// Config is what a Store is made from.
type Config struct {
	// Dir is the store's own folder, which is made when it is first needed.
	Dir string
	// Duration is for how long values are kept, from their arrival.
	Duration time.Duration
	// MemoryBytes bounds the encoded values in memory: half for runs, half for segments.
	MemoryBytes int64
	// DiskBytes bounds the files. 0 keeps values in memory alone.
	DiskBytes int64
	Logger    *slog.Logger // nil means slog.Default
}

// Store is the recent values of one member.
type Store struct {
	cfg     Config
	seed    maphash.Seed
	shards  [shards]shard
	open    atomic.Int64 // bytes in all runs
	dropped atomic.Uint64

	full    chan struct{} // asks for sealing
	closing chan struct{}
	close   func()

	// mu is held by who moves values from runs to a segment, and by who looks at both. Add doesn't
	// take it.
	mu       sync.RWMutex
	segments []*segment // oldest first; replaced, never changed
	failing  bool       // the last file could not be written; keep's own
}

type shard struct {
	mu     sync.Mutex
	series map[space.Key]*series
}

// series is a node that is monitored, or was since the last seal.
type series struct {
	run   []byte
	last  int64 // the time of the latest record, also of a sealed one
	mark  mark  // what that record was
	ended bool
	gap   bool // a value was dropped since
}

// mark tells a value that comes again from a new one.
type mark struct {
	source int64
	status ua.StatusCode
}

// Open returns the store, with what its folder has of former runs. It has to be ended with Close.
func Open(cfg Config) (*Store, error) {
	if cfg.Duration <= 0 || cfg.MemoryBytes <= 0 || cfg.DiskBytes < 0 || cfg.DiskBytes > 0 && cfg.Dir == "" {
		return nil, errors.New("history: Duration and MemoryBytes must be positive, and DiskBytes 0, or positive with a Dir")
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	s := &Store{cfg: cfg, seed: maphash.MakeSeed(), full: make(chan struct{}, 1), closing: make(chan struct{})}
	s.load()
	s.trim()
	var running sync.WaitGroup
	running.Go(s.keep)
	s.close = sync.OnceFunc(func() {
		close(s.closing)
		running.Wait()
	})
	return s, nil
}

// Close writes what is in memory alone.
func (s *Store) Close() { s.close() }

// Dropped counts the values that found no room, because the disk was slower than they came.
func (s *Store) Dropped() uint64 { return s.dropped.Load() }

func (s *Store) shardOf(node space.Key) *shard {
	return &s.shards[maphash.Comparable(s.seed, node)%shards]
}

// Keeps reports whether a node's values are being added.
func (s *Store) Keeps(node space.Key) bool {
	sh := s.shardOf(node)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := sh.series[node]
	return r != nil && !r.ended
}

// Add keeps a value. Nil says that the node is monitored no more, which is kept as BadNoData: its
// last value is not to stand for the time after. Add waits for no disk.
func (s *Store) Add(node space.Key, dv *ua.DataValue) {
	sh := s.shardOf(node)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := sh.series[node]
	switch {
	case r == nil && dv == nil:
		return
	case r == nil:
		if sh.series == nil {
			sh.series = map[space.Key]*series{}
		}
		r = &series{}
		sh.series[node] = r
	}
	if r.ended = dv == nil; r.ended {
		dv = &ua.DataValue{Status: ua.StatusBadNoData}
	}
	if s.open.Load() > s.cfg.MemoryBytes/2 {
		s.dropped.Add(1)
		r.gap = true
		return
	}
	before := len(r.run)
	if r.gap {
		r.gap = false
		r.append(r.last+1, &ua.DataValue{Status: ua.StatusBadDataLost})
		r.mark = mark{status: ua.StatusBadDataLost}
	}
	r.add(dv)
	if s.open.Add(int64(len(r.run)-before)) > s.cfg.MemoryBytes/4 {
		select {
		case s.full <- struct{}{}:
		default:
		}
	}
}

// add files a value under its source timestamp. A change of quality that brings no later timestamp,
// as when a source is lost and is back with the value that it had, is filed under its arrival. A
// first value from long ago is filed under both: a BadNoData may stand between them.
func (r *series) add(dv *ua.DataValue) {
	is := mark{ticksOf(dv.SourceTimestamp), dv.Status}
	at := is.source
	if at == 0 || is.status != r.mark.status && at <= r.last {
		at = ticksOf(dv.ServerTimestamp)
		if at <= r.last {
			at = max(ticksOf(time.Now()), r.last+1)
		}
	}
	first := r.last == 0
	r.mark = is
	r.append(at, dv)
	if now := ticksOf(dv.ServerTimestamp); first && now-at > longAgo {
		r.append(now, dv)
	}
}

// keep seals, writes and trims until the store is closed.
func (s *Store) keep() {
	tick := time.NewTicker(min(sealInterval, s.cfg.Duration))
	defer tick.Stop()
	for closed := false; !closed; {
		select {
		case <-s.full:
		case <-tick.C:
		case <-s.closing:
			closed = true
		}
		if sealed := s.seal(); sealed != nil && s.cfg.DiskBytes > 0 {
			s.write(sealed)
		}
		s.trim()
	}
}

// seal moves all runs into a new segment, which it returns, or nil if they are empty.
func (s *Store) seal() *segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	var runs []run
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for node, r := range sh.series {
			if len(r.run) > 0 {
				runs = append(runs, run{node: node, records: r.run})
				s.open.Add(-int64(len(r.run)))
			}
			if r.run = nil; r.ended {
				delete(sh.series, node)
			}
		}
		sh.mu.Unlock()
	}
	if len(runs) == 0 {
		return nil
	}
	data := encodeSegment(runs)
	sealed := &segment{sealed: time.Now(), size: int64(len(data))}
	if n := len(s.segments); n > 0 && !sealed.sealed.After(s.segments[n-1].sealed) {
		sealed.sealed = s.segments[n-1].sealed.Add(1) // It names the file, and the clock may be set back.
	}
	sealed.data.Store(&data)
	s.segments = append(s.segments[:len(s.segments):len(s.segments)], sealed)
	return sealed
}
