package drivertest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"quorate/origins/driver"
	"quorate/testkit"
)

// beyondAnyPool is more calls than a driver has connections, so that one that is lost each time
// is missed.
const beyondAnyPool = 10

func callersErrors(s *suite) {
	data := content(1, 1<<20)
	s.write("caller/a", data)
	s.write("caller/b", nil)
	version := s.version("caller/a")
	for i := range beyondAnyPool {
		// The last two look like errors of a storage, and are still the caller's.
		mine := []error{errors.New("the caller's own"), io.EOF, os.ErrNotExist}[i%3]
		calls := 0
		listed := s.driver.List(s.ctx, "caller", func(driver.Entry) error { calls++; return mine })
		read := s.driver.Read(s.ctx, "caller/a", version, 0, version.Size,
			writer(func([]byte) error { calls++; return mine }))
		for _, err := range []error{listed, read} {
			if !errors.Is(err, mine) || count(err, classes) > 0 {
				s.Errorf("got %v, want the caller's error %q, and no class", err, mine)
			}
		}
		if calls != 2 {
			s.Errorf("the function and the writer had %d calls, want one each", calls)
		}
	}
	s.reads("caller/a", version, 0, data)
}

func endedContext(s *suite) {
	data := content(1, large)
	s.write("ended/file", data)
	version := s.version("ended/file")
	cancelled, cancel := context.WithCancel(s.ctx)
	cancel()
	expired, cancel := context.WithDeadline(s.ctx, written)
	defer cancel()
	for _, ctx := range []context.Context{cancelled, expired} {
		s.allFail(ctx, "ended/file", version, ctx.Err())
		s.fails("Check", s.driver.Check(ctx), ctx.Err())
	}
	var late atomic.Bool
	for range beyondAnyPool {
		ctx, cancel := context.WithCancel(s.ctx)
		var returned atomic.Bool
		err := s.driver.Read(ctx, "ended/file", version, 0, large, writer(func([]byte) error {
			cancel()
			late.CompareAndSwap(false, returned.Load())
			return nil
		}))
		returned.Store(true)
		cancel()
		s.fails("Read that is cancelled at its first byte", err, context.Canceled)
	}
	s.reads("ended/file", version, 100, data[100:1<<20])
	if late.Load() {
		s.Error("a writer was used after Read had returned")
	}
}

// comesBack waits until the same driver works again.
func (s *suite) comesBack(path string, data []byte) {
	s.Helper()
	testkit.Eventually(s.T, "the driver works again", func() bool {
		var got bytes.Buffer
		entry, err := s.driver.Stat(s.ctx, path)
		return err == nil && s.driver.Check(s.ctx) == nil &&
			s.driver.Read(s.ctx, path, entry.Version, 0, entry.Size, &got) == nil && bytes.Equal(got.Bytes(), data)
	})
}

// isAway checks that nothing works, and that nothing is taken for missing.
func (s *suite) isAway(path string, version driver.Version) {
	s.Helper()
	s.fails("Check", s.driver.Check(s.ctx), driver.ErrUnreachable)
	s.allFail(s.ctx, path, version, driver.ErrUnreachable)
	s.allFail(s.ctx, "absent", version, driver.ErrUnreachable)
	s.listFails(s.ctx, "", driver.ErrUnreachable)
}

func missingRoot(s *suite) {
	if s.Objects {
		s.Log("a prefix of objects is never missing")
		return
	}
	data := content(1, 10)
	s.write("root/file", data)
	version := s.version("root/file")
	func() {
		s.must(os.Rename(s.Dir, s.Dir+"-away"))
		defer func() { s.must(os.Rename(s.Dir+"-away", s.Dir)) }()
		s.driver = s.open() // A server may hold on to a directory for those who are connected.
		s.isAway("root/file", version)
	}()
	s.comesBack("root/file", data)
}

func unreachable(s *suite) {
	if s.Stop == nil {
		s.Log("the subject has no Stop")
		return
	}
	data := content(1, 10)
	s.write("away/file", data)
	version := s.version("away/file")
	connected := s.driver
	func() {
		s.Stop()
		defer s.Start()
		s.isAway("away/file", version)
		s.driver = s.open()
		s.isAway("away/file", version)
	}()
	s.comesBack("away/file", data)
	s.driver = connected
	s.comesBack("away/file", data)
}

// returns waits for a call that must end.
func (s *suite) returns(what string, done <-chan error) error {
	s.Helper()
	select {
	case err := <-done:
		return err
	case <-time.After(testkit.Patience):
		s.Fatalf("%s did not return", what)
		return nil
	}
}

func begin(call func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return done
}

func hang(s *suite) {
	if s.Hang == nil {
		s.Log("the subject has no Hang")
		return
	}
	data := content(1, 10)
	s.write("hang/file", data)
	version := s.version("hang/file")
	var used atomic.Bool
	s.Hang()
	resume := sync.OnceFunc(s.Resume)
	defer resume()
	for _, d := range []driver.Driver{s.driver, s.open()} { // One is connected, and one is not.
		for name, call := range map[string]func(context.Context) error{
			"Check": d.Check,
			"Stat":  func(ctx context.Context) error { _, err := d.Stat(ctx, "hang/file"); return err },
			"List": func(ctx context.Context) error {
				return d.List(ctx, "hang", func(driver.Entry) error { used.Store(true); return nil })
			},
			"Read": func(ctx context.Context) error {
				return d.Read(ctx, "hang/file", version, 0, 10, writer(func([]byte) error { used.Store(true); return nil }))
			},
		} {
			ctx, cancel := context.WithTimeout(s.ctx, 50*time.Millisecond)
			s.fails(name, s.returns(name, begin(func() error { return call(ctx) })), context.DeadlineExceeded)
			cancel()
		}
	}
	closed := s.open()
	waiting := begin(func() error { return closed.Check(s.ctx) })
	select {
	case err := <-waiting:
		s.Fatalf("Check of a storage that hangs returned %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	_ = s.returns("Close", begin(closed.Close))
	s.fails("Check that Close ends", s.returns("Check", waiting), driver.ErrUnreachable)
	resume()
	s.comesBack("hang/file", data)
	if used.Load() {
		s.Error("a function or writer was used after its call had returned")
	}
}

func closing(s *suite) {
	s.must(s.open().Close()) // One that never connected.
	s.write("close/file", content(1, large))
	version := s.version("close/file")
	begun, closed := make(chan error, 1), make(chan struct{})
	pause := sync.OnceFunc(func() { begun <- nil; <-closed })
	reading := begin(func() error {
		return s.driver.Read(s.ctx, "close/file", version, 0, large, writer(func([]byte) error { pause(); return nil }))
	})
	_ = s.returns("the first byte", begun)
	s.must(s.returns("Close", begin(s.driver.Close)))
	close(closed)
	s.fails("Read that Close ends", s.returns("Read", reading), driver.ErrUnreachable)
	s.isAway("close/file", version)
}
