package member

import (
	"context"

	"google.golang.org/grpc"

	"quorate/gateway"
	"quorate/node"
)

// newTunnels offers the other servers of the set this member's ways to its sources. It comes before
// the node, and uses it only once there is a gateway.
func (p *parts) newTunnels(m *Member) *gateway.Tunnels {
	return gateway.NewTunnels(p.raft,
		func(member string) (grpc.ClientConnInterface, error) { return m.node.Bulk(member) },
		func(ctx context.Context) error {
			return m.node.AnswerMember(ctx, "tunnel", func(node.Caller) error { return nil })
		})
}
