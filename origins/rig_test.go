package origins

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/clock"
	"quorate/origins/cache"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const operator = pki.RoleOperator

// old is a time at which a file has long settled. A bubble begins in 2000.
var old = time.Date(1999, 6, 1, 12, 0, 0, 0, time.UTC)

// rig is a tree over origins in memory, in virtual time.
type rig struct {
	*testing.T
	tree     *Tree
	cache    *cache.Cache
	dir      string
	limit    int64
	drivers  map[string]driver.Driver
	registry Registry
	pins     sync.Map
}

// store is an origin of a rig, with the calls that it got.
type store struct {
	*faulty.Driver
	settings *quoratev1.Origin
	mu       sync.Mutex
	calls    []timedCall
}

type timedCall struct {
	faulty.Call
	at time.Time
}

func inRig(t *testing.T, test func(r *rig)) {
	t.Helper()
	testkit.Bubble(t, func(t *testing.T) {
		r := &rig{T: t, dir: t.TempDir(), limit: 256 << 20, drivers: make(map[string]driver.Driver)}
		r.registry.Pin = func(path string) string {
			pin, _ := r.pins.Load(path)
			text, _ := pin.(string)
			return text
		}
		r.start()
		defer r.stop()
		test(r)
	})
}

func (r *rig) start() {
	var err error
	if r.cache, err = cache.Open(cache.Config{Dir: r.dir, ContentBytes: r.limit, MetadataBytes: 64 << 20}); err != nil {
		r.Fatal(err)
	}
	r.tree = New(Config{
		Member: "m1", Cache: r.cache, Health: map[string]Health{"smb": {Failures: 2}},
		Open: func(o *quoratev1.Origin) (driver.Driver, error) {
			if d := r.drivers[o.GetId()]; d != nil {
				return d, nil
			}
			return nil, errors.New("not in origins.directories")
		},
		Relay: func(o *quoratev1.Origin) driver.Driver { return r.drivers[o.GetId()] },
	})
}

func (r *rig) stop() {
	r.tree.Close()
	if err := r.cache.Close(); err != nil {
		r.Error(err)
	}
}

func (r *rig) restart() {
	r.stop()
	r.start()
	r.apply()
}

// add makes an origin of type sftp at the root, which apply puts into force.
func (r *rig) add(id string, priority uint32) *store {
	s := &store{Driver: faulty.New(), settings: &quoratev1.Origin{
		Id: id, Type: "sftp", Priority: &priority, Enabled: new(true), Place: "/", Role: "operator",
	}}
	s.fail(nil)
	r.drivers[id], r.registry.Origins = s.Driver, append(r.registry.Origins, s.settings)
	return s
}

// pair makes two origins with the same file, and applies them.
func (r *rig) pair(path string, data []byte) (a, b *store) {
	a, b = r.add("a", 10), r.add("b", 20)
	a.Put(path, data, old)
	b.Put(path, data, old)
	r.apply()
	return a, b
}

func (r *rig) remove(s *store) {
	r.registry.Origins = slices.DeleteFunc(r.registry.Origins, func(o *quoratev1.Origin) bool { return o == s.settings })
	r.apply()
}

func (r *rig) apply() {
	registry := r.registry
	registry.Origins = nil
	for _, o := range r.registry.Origins {
		registry.Origins = append(registry.Origins, proto.CloneOf(o))
	}
	r.tree.Apply(registry)
	synctest.Wait()
}

func (r *rig) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (s *store) fail(fault faulty.Fault) {
	s.SetFault(func(ctx context.Context, call faulty.Call) error {
		s.mu.Lock()
		s.calls = append(s.calls, timedCall{call, time.Now()})
		s.mu.Unlock()
		if fault == nil {
			return nil
		}
		return fault(ctx, call)
	})
}

// only limits a fault to some calls.
func only(matches func(faulty.Call) bool, fault faulty.Fault) faulty.Fault {
	return func(ctx context.Context, call faulty.Call) error {
		if matches(call) {
			return fault(ctx, call)
		}
		return nil
	}
}

func isRead(call faulty.Call) bool { return call.Op == "read" }

func slow(d time.Duration) faulty.Fault {
	return func(ctx context.Context, _ faulty.Call) error { return clock.Sleep(ctx, d) }
}

// times returns when a path was called for, counted from a time, and leaves out earlier calls.
func (s *store) times(op, path string, from time.Time) (times []time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.calls {
		if c.Op == op && c.Path == path && !c.at.Before(from) {
			times = append(times, c.at.Sub(from))
		}
	}
	return times
}

func (s *store) count(op, path string) int { return len(s.times(op, path, time.Time{})) }

func random(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func sumOf(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

func (r *rig) read(path string, options OpenOptions) ([]byte, *quoratev1.ReadTrailer, error) {
	f, err := r.tree.Open(r.Context(), operator, path, options)
	if err != nil {
		return nil, nil, err
	}
	var got bytes.Buffer
	err = f.Copy(r.Context(), &got, 0, -1)
	return got.Bytes(), f.Trailer(), err
}

// reads asserts the bytes of a file, and the origin that they came from.
func (r *rig) reads(path string, want []byte, origin string) *quoratev1.ReadTrailer {
	r.Helper()
	got, trailer, err := r.read(path, OpenOptions{})
	if err != nil || !bytes.Equal(got, want) || trailer.GetOrigin() != origin {
		r.Fatalf("%s: %d bytes (the right ones: %v), %v, error %v; want %d from %s", path, len(got), bytes.Equal(got, want), trailer, err, len(want), origin)
	}
	return trailer
}

func (r *rig) refuses(path string, options OpenOptions, want error) {
	r.Helper()
	if got, _, err := r.read(path, options); !errors.Is(err, want) || len(got) > 0 {
		r.Fatalf("%s: %d bytes and the error %v, want none and %v", path, len(got), err, want)
	}
}

func (r *rig) stat(path string) *quoratev1.FileInfo {
	r.Helper()
	info, err := r.tree.Stat(r.Context(), operator, path, false)
	if err != nil {
		r.Fatal(err)
	}
	return info
}

func (r *rig) health(id string) *quoratev1.OriginHealth {
	for _, h := range r.tree.Status(operator).GetOrigins() {
		if h.GetOrigin() == id {
			return h
		}
	}
	return nil
}

func equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s is %v, want %v", what, got, want)
	}
}

// writerFunc lets a test act in the middle of a read.
type writerFunc func(p []byte)

func (w writerFunc) Write(p []byte) (int, error) {
	w(p)
	return len(p), nil
}
