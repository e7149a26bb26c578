package source

import (
	"context"
	"errors"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/testkit"
)

var someWrite = &ua.WriteRequest{NodesToWrite: []*ua.WriteValue{{
	NodeID: ua.NewStringNodeID(line, "Level"), AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{},
}}}

func runWriter(t *testing.T, s *Source, fence Fence) (w *Writer, ended <-chan struct{}) {
	t.Helper()
	w, err := s.OpenWriter(t.Context(), fence)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.Run(t.Context())
	}()
	t.Cleanup(func() { <-done })
	return w, done
}

func TestWriterEndsWithItsFence(t *testing.T) {
	var shut, released atomic.Bool
	s := connected(t, patient, startPLC(t, freeAddress(t), server.Limits{}, lineURI).url())
	w, ended := runWriter(t, s, Fence{
		Open: func() bool { return !shut.Load() }, WriteTime: patient,
		Guard: func(*net.TCPConn) func() { return func() { released.Store(true) } },
	})
	// The node is found, so its index was translated.
	if response, err := w.Send(t.Context(), someWrite); err != nil || response.(*ua.WriteResponse).Results[0] != ua.StatusBadNotWritable {
		t.Fatalf("got %+v, %v", response, err)
	}
	shut.Store(true)
	<-ended
	shut.Store(false)
	if _, err := w.Send(t.Context(), someWrite); !errors.Is(err, ErrNotSent) || !released.Load() {
		t.Errorf("got %v; the socket is released: %t", err, released.Load())
	}
}

func TestWriterHasFewRequestsUnderWay(t *testing.T) {
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	w, _ := runWriter(t, connected(t, patient, p.url()), Fence{Open: func() bool { return true }, WriteTime: patient})
	p.frozen.Store(true)
	for len(w.slots) < MaxWrites {
		_ = w.start(t.Context(), someWrite, false, func(ua.Response, error) {})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := w.Send(ctx, someWrite); !errors.Is(err, ErrNotSent) {
		t.Errorf("got %v", err)
	}
}

func TestWriterRefusesAServerWithOtherIndexes(t *testing.T) {
	s := connected(t, patient, startPLC(t, freeAddress(t), server.Limits{}, lineURI, otherURI).url())
	s.mu.Lock()
	s.status.URL = startPLC(t, freeAddress(t), server.Limits{}, otherURI, lineURI).url() // As if it had restarted.
	s.mu.Unlock()
	if _, err := s.OpenWriter(t.Context(), Fence{Open: func() bool { return true }, WriteTime: patient}); !errors.Is(err, errRenumbered) {
		t.Errorf("got %v", err)
	}
}

// TestSocketTakesBackWhatWaits has a write wait for a receiver that reads nothing. When that goes on,
// the fence is shut: it gets no more than its own kernel had, although somebody has a copy of the
// socket, as the guard does.
func TestSocketTakesBackWhatWaits(t *testing.T) {
	l, err := net.Listen("tcp", freeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	receiver, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer receiver.Close()
	if runtime.GOOS == "linux" {
		copied, err := conn.(*net.TCPConn).File()
		if err != nil {
			t.Fatal(err)
		}
		defer copied.Close()
	}
	var looks atomic.Int64
	var shut atomic.Bool
	s, err := newSocket(conn.(*net.TCPConn), Fence{WriteTime: patient, Open: func() bool { defer looks.Add(1); return !shut.Load() }})
	if err != nil {
		t.Fatal(err)
	}
	var sent int
	var failed error
	var writing sync.WaitGroup
	writing.Go(func() { sent, failed = s.Write(make([]byte, 64<<20)) })
	testkit.Eventually(t, "the kernel has taken what it can", func() bool { return looks.Load() > 1 && !s.delivered() })
	shut.Store(true)
	got, err := io.Copy(io.Discard, receiver)
	writing.Wait()
	if !errors.Is(failed, errShut) || !errors.Is(err, syscall.ECONNRESET) || got > int64(sent) || sent == 64<<20 {
		t.Errorf("sent %d: %v; got %d: %v", sent, failed, got, err)
	}
}
