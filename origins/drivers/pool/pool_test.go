package pool

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"quorate/origins/driver"
	"quorate/testkit"
)

// fake is a server in virtual time. A Stat of "slow" takes an hour, and one of "breaks" fails.
type fake struct {
	mu       sync.Mutex
	sessions []*fakeSession
	logins   int
	refuse   bool
	mute     bool // New connections answer nothing.
	password string
}

type fakeSession struct {
	ctx      context.Context
	server   net.Conn
	password string

	mu                   sync.Mutex
	mute                 bool
	pings, files         int
	reading, mostAtATime int
}

func (f *fake) open(t *testing.T, connections int) driver.Driver {
	var server net.Conn
	d := New(Config{
		Address: "server", Connections: connections,
		Secret: func() (string, error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			return f.password, nil
		},
		dial: func(context.Context, string, string) (client net.Conn, _ error) {
			client, server = net.Pipe()
			return client, nil
		},
		Login: func(ctx context.Context, conn net.Conn, password string) (Session, error) {
			go io.Copy(io.Discard, conn)
			f.mu.Lock()
			f.logins++
			s, refuse := &fakeSession{ctx: ctx, server: server, password: password, mute: f.mute}, f.refuse
			f.mu.Unlock()
			if refuse {
				return nil, fmt.Errorf("%s is wrong", password)
			}
			if err := s.answer(0); err != nil {
				return nil, err
			}
			f.set(func() { f.sessions = append(f.sessions, s) })
			return s, nil
		},
	})
	t.Cleanup(func() { d.Close() })
	return d
}

func (f *fake) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fake) has(t *testing.T, logins, open int) {
	t.Helper()
	synctest.Wait()
	n := 0
	for _, s := range f.sessions {
		if s.ctx.Err() == nil {
			n++
		}
	}
	if f.logins != logins || n != open {
		t.Fatalf("%d logins and %d open connections, want %d and %d", f.logins, n, logins, open)
	}
}

func (s *fakeSession) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *fakeSession) answer(after time.Duration) error {
	due := time.After(after)
	s.set(func() {
		if s.mute {
			due = nil
		}
	})
	select {
	case <-due:
		s.server.Write([]byte{0})
		return nil
	case <-s.ctx.Done():
		return ErrBroken
	}
}

var version = driver.Version{Size: 4 << 20}

func (s *fakeSession) Stat(_ context.Context, path string) (driver.Entry, error) {
	switch path {
	case "slow":
		return driver.Entry{}, s.answer(time.Hour)
	case "breaks":
		return driver.Entry{}, ErrBroken
	}
	return driver.Entry{Directory: path == "", Version: version}, s.answer(0)
}

func (s *fakeSession) List(context.Context, string, func([]driver.Entry) error) error { return nil }

func (s *fakeSession) Ping() error {
	s.set(func() { s.pings++ })
	return s.answer(0)
}

func (s *fakeSession) Open(string) (File, error) {
	s.set(func() { s.files++ })
	return s, nil
}

func (s *fakeSession) Close() error {
	s.set(func() { s.files-- })
	return nil
}

// ReadAt gives half a piece a second, each byte being the number of its half.
func (s *fakeSession) ReadAt(p []byte, offset int64) (int, error) {
	s.set(func() { s.reading++; s.mostAtATime = max(s.mostAtATime, s.reading) })
	defer s.set(func() { s.reading-- })
	if err := s.answer(time.Second); err != nil {
		return 0, err
	}
	return copy(p, bytes.Repeat([]byte{byte(offset / (pieceBytes / 2))}, pieceBytes/2)), io.EOF
}

func stat(d driver.Driver, path string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	_, err := d.Stat(ctx, path)
	return err
}

func want(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func bubble(t *testing.T, connections int, test func(*testing.T, *fake, driver.Driver)) {
	testkit.Bubble(t, func(t *testing.T) {
		f := &fake{password: "first"}
		test(t, f, f.open(t, connections))
	})
}

func TestConnectionsGrowWithTheLoadUpToTheLimit(t *testing.T) {
	for limit, most := range map[int]int{0: DefaultConnections, 1: 1, 7: 7} {
		bubble(t, limit, func(t *testing.T, f *fake, d driver.Driver) {
			f.has(t, 0, 0)
			for range 3 {
				want(t, d.Check(t.Context()), nil)
			}
			f.has(t, 1, 1)
			for range 20 {
				go stat(d, "slow", time.Hour)
				synctest.Wait()
			}
			f.has(t, most, most)
			want(t, stat(d, "a", time.Millisecond), nil) // It waits for none of them.
			d.Close()
			f.has(t, most, 0)
		})
	}
}

func TestServerThatAllowsOneConnectionIsRarelyAskedForMore(t *testing.T) {
	bubble(t, 4, func(t *testing.T, f *fake, d driver.Driver) {
		go stat(d, "slow", time.Hour)
		f.has(t, 1, 1)
		f.set(func() { f.refuse = true })
		for range 5 {
			want(t, d.Check(t.Context()), nil)
			f.has(t, 2, 1)
		}
		time.Sleep(KeepAlive)
		want(t, d.Check(t.Context()), nil)
		f.has(t, 3, 1)
	})
}

func TestSilentConnectionIsFoundByPingsAndReplaced(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fake, d driver.Driver) {
		want(t, d.Check(t.Context()), nil)
		time.Sleep(4 * KeepAlive)
		f.has(t, 1, 1)
		s := f.sessions[0]
		s.set(func() {
			if s.mute = true; s.pings != 4 {
				t.Errorf("%d pings in four intervals", s.pings)
			}
		})
		began := time.Now()
		want(t, d.Check(t.Context()), driver.ErrUnreachable)
		if took := time.Since(began); took != 2*KeepAlive {
			t.Errorf("a call without a deadline ended after %v", took)
		}
		f.set(func() { f.password = "second" })
		want(t, d.Check(t.Context()), nil)
		if f.has(t, 2, 1); f.sessions[1].password != "second" {
			t.Error("the secret was not asked for again")
		}
	})
}

func TestSlowLineIsNoDeadLine(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fake, d driver.Driver) {
		want(t, d.Check(t.Context()), nil)
		s := f.sessions[0]
		s.set(func() { s.mute = true }) // The answer to the ping waits behind these bytes.
		for range 100 {
			time.Sleep(KeepAlive - time.Second)
			s.server.Write([]byte{0})
		}
		f.has(t, 1, 1)
	})
}

func TestConnectionThatACallerGaveUpOnIsReplacedAtTheNextCall(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fake, d driver.Driver) {
		want(t, d.Check(t.Context()), nil)
		f.sessions[0].set(func() { f.sessions[0].mute = true })
		want(t, stat(d, "a", StuckAfter/2), context.DeadlineExceeded)
		want(t, stat(d, "a", StuckAfter/2), context.DeadlineExceeded)
		f.has(t, 1, 1)
		want(t, stat(d, "a", time.Millisecond), nil)
		f.has(t, 2, 1)
	})
}

func TestCancelledCallSparesItsNeighbours(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fake, d driver.Driver) {
		neighbour := make(chan error)
		go func() { neighbour <- stat(d, "slow", 2*time.Hour) }()
		want(t, stat(d, "slow", 5*time.Second), context.DeadlineExceeded)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second/2)
		defer cancel()
		want(t, d.Read(ctx, "a", version, 0, version.Size, io.Discard), context.DeadlineExceeded)
		want(t, <-neighbour, nil)
		if f.has(t, 1, 1); f.sessions[0].files != 0 {
			t.Error("the cancelled read left its file open")
		}
	})
}

func TestConnectionThatEndsIsNotUsedAgain(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fake, d driver.Driver) {
		want(t, stat(d, "breaks", time.Second), driver.ErrUnreachable)
		f.has(t, 1, 0)
		want(t, d.Check(t.Context()), nil)
		f.sessions[1].server.Close()
		f.has(t, 2, 0)
		want(t, d.Check(t.Context()), nil)
	})
}

func TestLoginThatHangsOrFails(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fake, d driver.Driver) {
		f.mute = true
		began := time.Now()
		want(t, stat(d, "a", time.Second), context.DeadlineExceeded)
		want(t, d.Check(t.Context()), driver.ErrUnreachable)
		if f.has(t, 1, 0); time.Since(began) != LoginTimeout {
			t.Errorf("the login ended after %v", time.Since(began))
		}
		f.set(func() { f.refuse = true })
		err := d.Check(t.Context())
		if want(t, err, driver.ErrUnreachable); !strings.HasSuffix(err.Error(), "[secret] is wrong") {
			t.Errorf("a server that repeats the password: %v", err)
		}
	})
}

func TestReadsArePipelinedAndInOrder(t *testing.T) {
	bubble(t, 1, func(t *testing.T, f *fake, d driver.Driver) {
		var got bytes.Buffer
		want(t, d.Read(t.Context(), "a", version, 0, version.Size, &got), nil)
		for i, b := range got.Bytes() {
			if int(b) != i/(pieceBytes/2) {
				t.Fatalf("byte %d is %d", i, b)
			}
		}
		if most := f.sessions[0].mostAtATime; most != readAhead || int64(got.Len()) != version.Size {
			t.Errorf("%d bytes, with %d requests at a time", got.Len(), most)
		}
	})
}

func TestWithPort(t *testing.T) {
	for address, want := range map[string]string{
		"nas": "nas:22", "nas:2022": "nas:2022", "::1": "[::1]:22", "[::1]": "[::1]:22", "[::1]:23": "[::1]:23",
	} {
		if got := WithPort(address, "22"); got != want {
			t.Errorf("%s: got %s, want %s", address, got, want)
		}
	}
}
