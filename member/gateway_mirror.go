package member

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"quorate/fsm"
	"quorate/gateway/mirror"
	"quorate/node"
	"quorate/opcua/server"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/telemetry"
)

// newMirror offers the service that carries subscriptions, which has to be before the node is opened.
// The parts of the member that it names are first used when it runs.
func (p *parts) newMirror(m *Member) {
	m.mirror = mirror.New(p.raft, mirror.Config{
		Member: p.settings.Member, Logger: p.logger,
		Set:       func() *quoratev1.RedundantSet { return m.gateway.Set() },
		Subscribe: func(fn func()) func() { return m.gateway.Subscribe(fn) },
		LeaseTime: func(set *quoratev1.RedundantSet) time.Duration { return fsm.PoliciesOf(set).LeaseTime },
		Left:      func() time.Duration { return m.manager.Load().Right().Left },
		Bulk:      func(id string) (grpc.ClientConnInterface, error) { return m.node.Bulk(id) },
		Admit: func(ctx context.Context) error {
			return m.node.AnswerMember(ctx, "mirror", func(node.Caller) error { return nil })
		},
	})
}

// measureMirror comes after the endpoint was made.
func (m *Member) measureMirror() error {
	return telemetry.Register(m.metrics, m.mirror.Mirror().Stats,
		telemetry.Gauge("quorate_gateway_shadows", "Subscriptions of the set's other servers that clients could transfer to this one.",
			func(s server.MirrorStats) int { return s.Shadows }),
		telemetry.Gauge("quorate_gateway_mirror_peers", "Other servers of the set that are in step with this one's subscriptions.",
			func(s server.MirrorStats) int { return s.PeersInStep }),
		telemetry.Counter("quorate_gateway_takeovers_total", "Subscriptions that clients have transferred here from another server.",
			func(s server.MirrorStats) uint64 { return s.Takeovers }),
		telemetry.Counter("quorate_gateway_unmirrored_messages_total", "Messages that went to clients although a peer was silent.",
			func(s server.MirrorStats) uint64 { return s.Unmirrored }),
	)
}
