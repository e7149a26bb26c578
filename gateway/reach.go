package gateway

import (
	"context"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/gateway/source"
	peerv1 "quorate/proto/quorate/peer/v1"
)

// Reach says of each source whether this member reaches it by itself, and for how long that has
// been so. A source is left out until the first attempt to connect has ended.
func (g *Gateway) Reach() []*peerv1.SourceReach {
	var all []*peerv1.SourceReach
	for _, l := range g.links() {
		if status := l.Status(); status.URL != "" {
			all = append(all, &peerv1.SourceReach{
				Source: l.settings.GetId(), Reached: status.Connected && !status.Relayed, Age: durationpb.New(time.Since(status.Since)),
			})
		}
	}
	return all
}

// Answers says whether a source answers now, and doesn't say that it is not running.
func (g *Gateway) Answers(ctx context.Context, name string) bool {
	l := g.current.Load().link(name)
	if l == nil {
		return false
	}
	response, err := source.Call[*ua.ReadResponse](ctx, l.Source, &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{
		NodeID: ua.NewNumericNodeID(0, id.Server_ServerStatus_State), AttributeID: ua.AttributeIDValue, DataEncoding: &ua.QualifiedName{},
	}}})
	if err != nil || len(response.Results) != 1 {
		return false
	}
	if result := response.Results[0]; result != nil && result.Value != nil {
		state, shown := result.Value.Value().(int32)
		return !shown || state == int32(ua.ServerStateRunning)
	}
	return true
}
