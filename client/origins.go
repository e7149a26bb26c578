package client

import (
	"context"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

// leastFileAttempt is the least time that a member gets for a question about files where there are
// others to ask: by default it waits 5 s for an origin that hangs, and so would they.
const leastFileAttempt = 8 * time.Second

// Origins is the service for the registry of origins and the pins.
func (c *Client) Origins() quoratev1.OriginServiceClient { return quoratev1.NewOriginServiceClient(c) }

// Files is the service for the tree over all origins. A question that one member's origins leave
// open is put to each other member once. A read that breaks is for the caller to open again, with
// the version and the offset that he has: any member goes on with it.
func (c *Client) Files() quoratev1.FileServiceClient { return quoratev1.NewFileServiceClient(c) }

// checkKnowsOrigins keeps a draft with origins or subtrees from a member that is older than they
// are: it would plan and publish the rest, and say nothing.
func checkKnowsOrigins(ctx context.Context, e *endpoint, request any) error {
	r, ok := request.(interface{ GetTopology() *quoratev1.Topology })
	if !ok || len(r.GetTopology().GetOrigins())+len(r.GetTopology().GetSubtrees()) == 0 {
		return nil
	}
	_, err := quoratev1.NewOriginServiceClient(e.conn).GetOrigin(ctx, &quoratev1.GetOriginRequest{
		Id: "any", Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL},
	})
	switch status.Code(err) {
	case codes.NotFound:
		return nil
	case codes.Unimplemented:
		return errTooOld(e.address, "origins and subtrees")
	}
	return err
}

// errTooOld is what the member would answer if it knew.
func errTooOld(address, what string) error {
	st := status.New(codes.Unimplemented, "the member at "+address+" knows no "+what+": upgrade all members first")
	if detailed, err := st.WithDetails(&errdetails.ErrorInfo{Domain: "quorate", Reason: ReasonNotYetSupported}); err == nil {
		st = detailed
	}
	return st.Err()
}
