package source

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
)

// maxCalls bounds the calls under way at a source; further ones wait. The session's other places
// are kept for signs of life and Publish requests.
const maxCalls = session.MaxRequests - 32

// sessionEnded are the faults that are about our session. A client of ours that got one of them
// would take it to be about its own.
var sessionEnded = []ua.StatusCode{
	ua.StatusBadSessionIDInvalid, ua.StatusBadSessionClosed, ua.StatusBadSessionNotActivated, ua.StatusBadSecureChannelIDInvalid,
	ua.StatusBadSecureChannelClosed, ua.StatusBadShutdown, ua.StatusBadServerHalted,
}

// Call sends any request, which it does not modify, in the group's indexes both ways. It fails with
// BadNoCommunication at once while the source is lost, and when it is lost before it has answered.
// Nothing is sent twice, and no write or call by a detour.
func Call[R ua.Response](ctx context.Context, s *Source, request ua.Request) (R, error) {
	c := s.current.Load()
	if c == nil || c.relayed && changes(request) {
		var none R
		return none, ua.StatusBadNoCommunication
	}
	return call[R](ctx, c, request)
}

func changes(request ua.Request) bool {
	switch request.(type) {
	case *ua.WriteRequest, *ua.CallRequest:
		return true
	}
	return false
}

// StatusOf gives the status for an operation whose Call ended with err.
func StatusOf(err error) ua.StatusCode {
	var status ua.StatusCode
	switch {
	case err == nil:
		return ua.StatusOK
	case errors.As(err, &status) && isBad(status):
		return status
	case errors.Is(err, context.DeadlineExceeded):
		return ua.StatusBadTimeout
	case errors.Is(err, context.Canceled):
		return ua.StatusBadRequestCancelledByClient
	}
	return ua.StatusBadCommunicationError
}

func call[R ua.Response](ctx context.Context, c *connection, request ua.Request) (none R, err error) {
	out := c.toSource(ctx)
	if request = out.request(request); out.err != nil {
		return none, out.err
	}
	response, err := exchange[R](ctx, c, request)
	if err != nil {
		return none, err
	}
	in := c.toGroup(ctx)
	if in.response(response); in.err != nil {
		return none, in.err
	}
	return response, nil
}

// exchange is a call in the source's own indexes.
func exchange[R ua.Response](ctx context.Context, c *connection, request ua.Request) (none R, err error) {
	if c.ctx.Err() != nil {
		return none, ua.StatusBadNoCommunication
	}
	select {
	case c.calls <- struct{}{}:
	case <-ctx.Done():
		return none, ctx.Err()
	case <-c.ctx.Done():
		return none, ua.StatusBadNoCommunication
	}
	var got ua.Response
	answered := make(chan error, 1)
	if err := c.session.Send(ctx, request, func(response ua.Response, err error) {
		<-c.calls
		got = response
		answered <- c.judge(err)
	}); err != nil {
		<-c.calls
		return none, c.judge(err)
	}
	select {
	case err = <-answered:
	case <-ctx.Done():
		return none, ctx.Err()
	case <-c.ctx.Done():
		return none, ua.StatusBadNoCommunication
	}
	if err != nil {
		return none, err
	}
	response, ok := got.(R)
	if !ok {
		return none, fmt.Errorf("%T answered with %T: %w", request, got, ua.StatusBadUnknownResponse)
	}
	return response, nil
}

// judge takes note of how a request ended, and returns the error for its caller.
func (c *connection) judge(err error) error {
	switch {
	case err == nil:
		c.hear()
		return nil
	case c.session.Err() != nil:
		c.lose(fmt.Errorf("the connection ended: %w", c.session.Err()))
	case slices.Contains(sessionEnded, StatusOf(err)):
		c.lose(fmt.Errorf("the session ended: %w", err))
	default:
		return err
	}
	return ua.StatusBadNoCommunication
}

// Read reads with both timestamps, in as many requests as the source's limits need. There is a
// value for each node: failures are statuses.
func (s *Source) Read(ctx context.Context, maxAge float64, nodes []*ua.ReadValueID) []*ua.DataValue {
	values := make([]*ua.DataValue, 0, len(nodes))
	for size := s.Limits().Read; len(values) < len(nodes); {
		batch := nodes[len(values):min(len(values)+size, len(nodes))]
		response, err := Call[*ua.ReadResponse](ctx, s, &ua.ReadRequest{MaxAge: maxAge, TimestampsToReturn: ua.TimestampsToReturnBoth, NodesToRead: batch})
		if err == nil && len(response.Results) != len(batch) {
			err = ua.StatusBadUnknownResponse
		}
		switch status := StatusOf(err); {
		case err == nil:
			values = append(values, response.Results...)
		case tooMuch(status) && len(batch) > 1:
			size = len(batch) / 2
		default:
			for range batch {
				values = append(values, &ua.DataValue{EncodingMask: ua.DataValueStatusCode, Status: status})
			}
		}
	}
	return values
}
