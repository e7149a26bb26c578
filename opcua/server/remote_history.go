package server

import (
	"context"

	"github.com/gopcua/opcua/ua"
)

// historyTrip is the trip of a HistoryRead, or nil.
func (v *services) historyTrip(r *ua.HistoryReadRequest) *trip {
	if v.checkHistoryRead(r) != ua.StatusOK {
		return nil
	}
	part := func(nodes []*ua.HistoryReadValueID) *ua.HistoryReadRequest {
		part := *r
		part.NodesToRead = nodes
		return &part
	}
	return split[*ua.HistoryReadValueID, *ua.HistoryReadResult]{
		ops:  r.NodesToRead,
		node: func(n *ua.HistoryReadValueID) *ua.NodeID { return n.NodeID },
		remote: func(ctx context.Context, nodes []*ua.HistoryReadValueID) []*ua.HistoryReadResult {
			return v.cfg.Remote.HistoryRead(ctx, part(nodes))
		},
		own:     func(nodes []*ua.HistoryReadValueID) ua.Request { return part(nodes) },
		results: func(resp ua.Response) []*ua.HistoryReadResult { return resp.(*ua.HistoryReadResponse).Results },
		failed:  func(status ua.StatusCode) *ua.HistoryReadResult { return &ua.HistoryReadResult{StatusCode: status} },
		respond: func(results []*ua.HistoryReadResult) ua.Response { return &ua.HistoryReadResponse{Results: results} },
	}.trip(v.cfg.Remote)
}
