package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"

	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
)

// callEvery is well above the 2 ms that a linearizable read at a follower takes on two shared
// cores: a caller who can't keep his own pace measures his backlog, with or without an attack.
const callEvery = 10 * time.Millisecond

// callers are a gRPC and an HTTP caller of one member, each with a connection of its own.
type callers struct {
	member devgroup.Member
	grpc   *grpc.ClientConn
	http   *http.Transport
}

// newCallers makes callers, who connect with their first call.
func newCallers(m devgroup.Member) (*callers, error) {
	conn, err := devgroup.Dial(m)
	return &callers{member: m, grpc: conn, http: new(http.Transport)}, err
}

func (c *callers) close() error {
	c.http.CloseIdleConnections()
	return c.grpc.Close()
}

// call makes a linearizable read. It waits for a connection: Dial gives up on one after a second,
// which is less than newcomerBound.
func (c *callers) call(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), answerLimit)
	defer cancel()
	_, err := quoratev1.NewGateServiceClient(c.grpc).ListInstances(ctx, &quoratev1.ListInstancesRequest{}, grpc.WaitForReady(true))
	return err
}

// probe asks whether the member is alive, as its peers do.
func (c *callers) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), answerLimit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.member.HTTP+"/healthz", nil)
	if err != nil {
		return err
	}
	response, err := c.http.RoundTrip(request)
	if err != nil {
		return err
	}
	if _, err = io.Copy(io.Discard, response.Body); err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("/healthz answers %s", response.Status)
	}
	return errors.Join(err, response.Body.Close())
}

// visit connects to both ports anew, and asks once on each.
func (c *callers) visit(ctx context.Context) error {
	visitor, err := newCallers(c.member)
	if err != nil {
		return err
	}
	return errors.Join(visitor.call(ctx), visitor.probe(ctx), visitor.close())
}

// observedAPI is what callers of the gRPC and the HTTP port saw in one run.
type observedAPI struct {
	calls, probes latencies
	visitors      newcomers
}

// observe calls steadily, and comes new again and again, until ctx ends.
func (c *callers) observe(ctx context.Context) (*observedAPI, error) {
	o := new(observedAPI)
	var all sync.WaitGroup
	var callErr, probeErr error
	all.Go(func() { o.calls, callErr = steadily(ctx, callEvery, func() error { return c.call(ctx) }) })
	all.Go(func() { o.probes, probeErr = steadily(ctx, callEvery, func() error { return c.probe(ctx) }) })
	all.Go(func() { o.visitors.run(ctx, c.visit) })
	all.Wait()
	return o, errors.Join(callErr, probeErr)
}
