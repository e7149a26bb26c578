package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/bench/process"
	"quorate/devgroup"
	"quorate/gateway/plant"
	"quorate/opcua/session"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// sourceOffset is the source's port, from the base port.
	sourceOffset = 30
	operator     = "bench"
	startLimit   = time.Minute
	pollInterval = 50 * time.Millisecond
)

// site is a source in a process of its own, and a group whose m1 and m2 show it.
type site struct {
	source    *process.Child
	sourceURL string
	group     *devgroup.Group
	data      string
	password  string // of the operator
}

func beSource(o options) error {
	p, err := plant.Start(plant.Config{Address: "127.0.0.1:" + strconv.Itoa(o.port+sourceOffset), Counters: o.tags})
	if err != nil {
		return err
	}
	fmt.Println(p.URL())
	_, err = io.Copy(io.Discard, os.Stdin)
	return errors.Join(err, p.Stop())
}

// atSite measures with a site that has so many counters.
func atSite(ctx context.Context, o options, counters int, measure func(*site) error) (err error) {
	cmd, err := process.Self("-source", "-base-port", strconv.Itoa(o.port), "-tags", strconv.Itoa(counters))
	if err != nil {
		return err
	}
	s := &site{}
	if s.source, err = process.Start(cmd); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.source.Stop()) }()
	if _, err := fmt.Fscanln(bufio.NewReader(s.source.Out), &s.sourceURL); err != nil {
		return fmt.Errorf("the source did not start: %w", err)
	}
	if s.data, err = os.MkdirTemp(o.data, "site-"); err != nil {
		return err
	}
	if s.group, err = devgroup.Start(ctx, devgroup.Options{
		Binary: o.quorate, Data: filepath.Join(s.data, "group"), BasePort: o.port, Log: os.Stderr, Set: []string{devgroup.SteadyLeader},
	}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.group.Stop()) }()
	s.password = rand.Text()
	add := exec.CommandContext(ctx, o.quorate, "pki", "user", "add", operator, "--group", "--role", "operator", "--password-file", "-", "--addr", s.group.Members[0].GRPC)
	add.Stdin = strings.NewReader(s.password)
	if said, err := add.CombinedOutput(); err != nil {
		return fmt.Errorf("add the operator: %w: %s", err, said)
	}
	if err := s.publish(ctx); err != nil {
		return err
	}
	return measure(s)
}

func (s *site) publish(ctx context.Context) error {
	conn, err := devgroup.Dial(s.group.Members[0])
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	service := quoratev1.NewTopologyServiceClient(conn)
	current, err := service.GetTopology(ctx, &quoratev1.GetTopologyRequest{})
	if err != nil {
		return err
	}
	draft := current.GetGeneration().GetTopology()
	draft.Sets[0].Sources = []*quoratev1.Source{{Id: "plant", Urls: []string{s.sourceURL}, Policy: session.None}}
	_, err = service.PublishTopology(ctx, &quoratev1.PublishTopologyRequest{
		RequestId: "bench", ExpectedGeneration: new(current.GetGeneration().GetNumber()), Topology: draft,
	})
	return err
}

// client is a session at a server that shows the plant.
type client struct {
	*session.Session
	index uint16
}

func (c client) node(tag string) *ua.NodeID { return ua.NewStringNodeID(c.index, tag) }

// open returns once the plant's tags are good at a URL. The operator may write, and can transfer his
// subscriptions, so members keep them at their peers.
func (s *site) open(ctx context.Context, url string, asOperator bool) (c client, err error) {
	o := session.Options{Policy: session.None, RequestTimeout: startLimit, SessionTimeout: 10 * time.Minute}
	if asOperator {
		o.User, o.Password = operator, s.password
	}
	if c.Session, err = session.Open(ctx, url, o); err != nil {
		return c, err
	}
	err = until(ctx, "the plant's tags at "+url, func() (bool, error) {
		values, err := c.Read(ctx, ua.NewNumericNodeID(0, id.Server_NamespaceArray), c.node("Line.Counter"))
		if err != nil {
			return false, err
		}
		uris, _ := values[0].Value.Value().([]string)
		c.index = uint16(max(slices.Index(uris, plant.Namespace), 0))
		return values[1].Status == ua.StatusOK, nil
	})
	if err != nil {
		c.Close()
	}
	return c, err
}

// until asks until something holds, for startLimit at most.
func until(ctx context.Context, what string, holds func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for every := time.Tick(pollInterval); ; {
		if ok, err := holds(); ok || err != nil {
			return err
		}
		select {
		case <-every:
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w", what, ctx.Err())
		}
	}
}
