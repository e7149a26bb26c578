package gateway

import (
	"context"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
)

// Translate has the sources follow browse paths that start at their nodes. A target in namespace 0
// is the source's, and may not be taken for ours.
func (g *Gateway) Translate(ctx context.Context, paths []*ua.BrowsePath) []*ua.BrowsePathResult {
	failed := func(status ua.StatusCode) *ua.BrowsePathResult { return &ua.BrowsePathResult{StatusCode: status} }
	return scatter(g, paths, func(p *ua.BrowsePath) *ua.NodeID { return p.StartingNode }, func(l *link, paths []*ua.BrowsePath) []*ua.BrowsePathResult {
		if l == nil {
			return slices.Repeat([]*ua.BrowsePathResult{failed(ua.StatusBadNodeIDUnknown)}, len(paths))
		}
		return inBatches(paths, l.Limits().Translate, func(batch []*ua.BrowsePath) ([]*ua.BrowsePathResult, error) {
			response, err := source.Call[*ua.TranslateBrowsePathsToNodeIDsResponse](ctx, l.Source, &ua.TranslateBrowsePathsToNodeIDsRequest{BrowsePaths: batch})
			if err != nil {
				return nil, err
			}
			return response.Results, nil
		}, failed)
	})
}
