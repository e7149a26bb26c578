package client

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

// Sources is the service for the sources of the gateway, and their tags.
func (c *Client) Sources() quoratev1.SourceServiceClient { return quoratev1.NewSourceServiceClient(c) }

// checkKnowsSources is checkKnowsOrigins for the settings of the gateway.
func checkKnowsSources(ctx context.Context, e *endpoint, request any) error {
	r, ok := request.(interface{ GetTopology() *quoratev1.Topology })
	if !ok || !slices.ContainsFunc(r.GetTopology().GetSets(), func(set *quoratev1.RedundantSet) bool {
		return len(set.GetSources()) > 0 || set.GetAddress() != nil || set.GetPolicies().GetLeaseTime() != nil
	}) {
		return nil
	}
	// No set can have this id, so that no server is asked.
	_, err := quoratev1.NewSourceServiceClient(e.conn).ListSources(ctx, &quoratev1.ListSourcesRequest{
		Set: "-", Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL},
	})
	switch status.Code(err) {
	case codes.NotFound:
		return nil
	case codes.Unimplemented:
		return errTooOld(e.address, "sources, addresses and lease times")
	}
	return err
}
