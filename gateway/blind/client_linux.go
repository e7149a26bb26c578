package blind

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"quorate/gateway/testbed"
)

// Client is a way of reconnecting.
type Client int

const (
	// Default is node-opcua as it comes, which waits a second before it connects again.
	Default Client = iota
	// AtOnce is node-opcua without that second.
	AtOnce
	clients
)

func (c Client) String() string { return [...]string{"default", "at-once"}[c] }

// Count is what a client has got, over all tags.
type Count struct {
	Values int
	// Missing are numbers that were left out.
	Missing int
	// Repeated came again, or out of order, as plain Good; Marked did so with another status.
	Repeated, Marked int
	// Bad are statuses in place of a number.
	Bad int
}

// progress is a client's answer.
type progress struct {
	Count
	// Lowest is the number that all tags have reached, -1 before each has one.
	Lowest int
	// Returns are the times, in Unix milliseconds, of the first new number after each lost connection.
	Returns []int64
}

type client struct {
	cmd     *exec.Cmd
	in      io.Writer
	answers *bufio.Reader
	out     *os.File
}

func (s *Site) startClient(kind Client) error {
	packages, root, err := testbed.Packages()
	if err != nil {
		return err
	}
	options, err := json.Marshal(map[string]any{
		"packages": packages, "data": filepath.Join(s.o.Dir, kind.String()), "url": "opc.tcp://" + shared.String() + opcuaPort,
		"user": user, "password": password, "namespace": testbed.Namespace, "tags": s.o.Tags,
		"interval": s.o.Interval.Milliseconds(), "atOnce": kind == AtOnce,
	})
	if err != nil {
		return err
	}
	c := &client{cmd: s.desk.Command(s.life, testbed.Node(packages), filepath.Join(root, "gateway", "blind", "client.mjs"), string(options))}
	if c.in, err = c.cmd.StdinPipe(); err != nil {
		return err
	}
	out, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = theirs.Close() }()
	c.cmd.Stdout, c.out, c.answers = theirs, out, bufio.NewReader(out)
	if err := s.start(c.cmd, kind.String()); err != nil {
		return errors.Join(err, out.Close())
	}
	s.clients = append(s.clients, c)
	return nil
}

func (c *client) ask(ctx context.Context) (p progress, err error) {
	deadline, _ := ctx.Deadline()
	_, err = io.WriteString(c.in, "\n")
	if err = errors.Join(err, c.out.SetReadDeadline(deadline)); err != nil {
		return p, err
	}
	line, err := c.answers.ReadBytes('\n')
	if err != nil {
		return p, fmt.Errorf("the client doesn't answer: %w", err)
	}
	return p, json.Unmarshal(line, &p)
}
