package testkit

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
)

// PortBlock is the number of ports that Ports reserves.
const PortBlock = 100

// The blocks lie below the range from which Linux takes the ports of outgoing connections.
const (
	firstPort  = 24000
	portBlocks = 87
)

var blocksTried atomic.Int64

// Ports reserves the loopback ports base+1 to base+PortBlock-1 until the test ends, against the
// tests of all processes on this machine.
func Ports(t testing.TB) (base int) {
	t.Helper()
	base, reservation, err := ReservePorts()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { reservation.Close() })
	return base
}

// ReservePorts is Ports for callers without a test. The reservation is a listener on the base port,
// so it holds while a member is down, and ends with the process at the latest.
func ReservePorts() (base int, reservation io.Closer, err error) {
	for range portBlocks {
		base = firstPort + PortBlock*((os.Getpid()+int(blocksTried.Add(1)))%portBlocks)
		if reservation, err = listen(base); err != nil {
			continue
		}
		if err = checkFree(base); err == nil {
			return base, reservation, nil
		}
		reservation.Close()
	}
	return 0, nil, fmt.Errorf("no block of ports is free from %d on: %w", firstPort, err)
}

func checkFree(base int) error {
	for port := base + 1; port < base+PortBlock; port++ {
		if err := probe(port); err != nil {
			return fmt.Errorf("port %d: %w", port, err)
		}
	}
	return nil
}

// probe binds a port and does not listen. A process that is being started has a copy of every socket
// for a moment, and that of a listener would keep the port's next user out.
func probe(port int) error {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	syscall.CloseOnExec(fd)
	if err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err == nil {
		err = syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
	}
	return errors.Join(err, syscall.Close(fd))
}

func listen(port int) (io.Closer, error) { return net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)) }
