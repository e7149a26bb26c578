package guard

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const supported = true

const (
	// sendLimit is how long the line to the process may be full before that counts as hanging.
	sendLimit = 500 * time.Millisecond
	// quitLimit is how long it may take to end when told to.
	quitLimit = 2 * time.Second
)

// process is a running guard. The line to it is its standard input.
type process struct {
	cmd  *exec.Cmd
	line *net.UnixConn
}

func startProcess(command []string) (*process, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	ours, theirs := os.NewFile(uintptr(ends[0]), "guard"), os.NewFile(uintptr(ends[1]), "member")
	defer func() { _ = ours.Close() }()
	defer func() { _ = theirs.Close() }()
	line, err := lineOf(ours)
	if err != nil {
		return nil, err
	}
	// The program that runs, also after an upgrade has replaced its file; in a process group of its
	// own, which a signal to the member's doesn't reach.
	cmd := &exec.Cmd{Path: "/proc/self/exe", Args: command, Stdin: theirs, Stderr: os.Stderr, SysProcAttr: &syscall.SysProcAttr{Setpgid: true}}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, line.Close())
	}
	return &process{cmd, line}, nil
}

func lineOf(f *os.File) (*net.UnixConn, error) {
	conn, err := net.FileConn(f)
	line, ok := conn.(*net.UnixConn)
	if err != nil || !ok {
		return nil, errors.New("the guard is started by a member, not by hand")
	}
	return line, nil
}

// wait closes the line only when the process has ended, which would take that for the member's death.
func (p *process) wait(ctx context.Context) error {
	ended := make(chan struct{})
	defer close(ended)
	defer context.AfterFunc(ctx, func() {
		select {
		case <-ended:
		case <-time.After(quitLimit):
			p.kill()
		}
	})()
	return errors.Join(p.cmd.Wait(), p.line.Close())
}

func (p *process) kill() { _ = p.cmd.Process.Kill() } // It may have ended.

// send sends an order, with a copy of conn unless that is nil. For one that is closed it sends nothing.
func (p *process) send(o order, conn syscall.Conn) error {
	text, err := json.Marshal(o)
	if err = errors.Join(err, p.line.SetWriteDeadline(time.Now().Add(sendLimit))); err != nil {
		return err
	}
	if conn == nil {
		_, err = p.line.Write(text)
	} else if raw, closed := conn.SyscallConn(); closed == nil {
		_ = raw.Control(func(fd uintptr) { _, _, err = p.line.WriteMsgUnix(text, unix.UnixRights(int(fd)), nil) })
	}
	return err
}

// monotonic reads the clock that all processes of the machine share.
func monotonic() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // Every kernel has it.
	return time.Duration(now.Nano())
}
