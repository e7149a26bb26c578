package devgroup

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// echo serves connections that give back what they get.
func echo(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, c)
			}()
		}
	}()
	return l.Addr().String()
}

// dialWire connects through a wire to an echo. Its answers have to come within ten seconds.
func dialWire(t *testing.T, w *Wire) (ask func(text string) (string, time.Duration, error)) {
	t.Helper()
	c, err := net.Dial("tcp", w.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	answers := bufio.NewReader(c)
	return func(text string) (string, time.Duration, error) {
		began := time.Now()
		if err := c.SetDeadline(began.Add(10 * time.Second)); err != nil {
			return "", 0, err
		}
		if _, err := fmt.Fprintln(c, text); err != nil {
			return "", 0, err
		}
		answer, err := answers.ReadString('\n')
		return answer, time.Since(began), err
	}
}

func TestWire(t *testing.T) {
	processes := func() map[string]int { return map[string]int{"another": 1, "test": os.Getpid()} }
	w, err := NewWire("127.0.0.1:0", echo(t), processes)
	if err != nil {
		t.Fatal(err)
	}
	first := dialWire(t, w)
	for range 10 {
		if answer, _, err := first("hello"); answer != "hello\n" || err != nil {
			t.Fatalf("%q, %v", answer, err)
		}
	}
	const delay = 50 * time.Millisecond
	w.Delay(delay)
	if answer, took, err := first("slow"); answer != "slow\n" || err != nil || took < delay {
		t.Errorf("%q after %v, %v", answer, took, err)
	}
	w.Delay(0)

	w.Cut(func(from string) bool { return from == "another" })
	if answer, _, err := first("not mine"); answer != "not mine\n" || err != nil {
		t.Errorf("%q, %v, though somebody else is cut off", answer, err)
	}
	if _, _, err := dialWire(t, w)("nor a new one"); err != nil {
		t.Errorf("%v, though somebody else is cut off", err)
	}
	w.Cut(func(from string) bool { return from == "test" })
	if _, _, err := first("cut"); err == nil {
		t.Error("a connection outlived the cut")
	}
	if _, _, err := dialWire(t, w)("cut"); err == nil {
		t.Error("a connection was made through a cut wire")
	}
	w.Cut(nil)
	if _, _, err := dialWire(t, w)("mended"); err != nil {
		t.Error(err)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestOthersGoOnWhileAWireLooksWhoConnects(t *testing.T) {
	var slow atomic.Bool
	looking, found := make(chan struct{}), make(chan struct{})
	w, err := NewWire("127.0.0.1:0", echo(t), func() map[string]int {
		if slow.Load() {
			close(looking)
			<-found
		}
		return map[string]int{"test": os.Getpid()}
	})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	defer close(found)
	established := dialWire(t, w)
	if _, _, err := established("before"); err != nil {
		t.Fatal(err)
	}
	w.Cut(func(from string) bool { return from == "another" })
	slow.Store(true)
	dialWire(t, w)
	<-looking
	if answer, _, err := established("meanwhile"); answer != "meanwhile\n" || err != nil {
		t.Errorf("%q, %v", answer, err)
	}
}

// A dump of sockets that asks for two ports also has those that are only bound, whatever their ports.
func TestAWireIsNotMisledByOtherSockets(t *testing.T) {
	bound, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(bound)
	if err := syscall.Bind(bound, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	far, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	near, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	processes := map[string]int{"test": os.Getpid()}
	if owner, err := ownerOf(near, processes); owner != "test" || err != nil {
		t.Errorf("an open connection is of %q: %v", owner, err)
	}
	far.Close()
	if owner, err := ownerOf(near, processes); err == nil {
		t.Errorf("a closed one is of %q", owner)
	}
}
