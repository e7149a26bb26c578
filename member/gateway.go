package member

import (
	"context"

	"quorate/gateway"
)

// openGateway makes the gateway. It has no sources until followSources runs.
func (p *parts) openGateway(m *Member) {
	m.gateway = gateway.New(gateway.Config{Member: p.settings.Member, Logger: p.logger})
	p.undo = append(p.undo, func() error { m.gateway.Close(); return nil })
}

// followSources hands the gateway this member's set whenever it changes, until ctx ends.
func (m *Member) followSources(ctx context.Context) {
	for {
		changed := m.node.Changed() // Before looking, so that no change falls between.
		if set, _, _ := m.node.Local().State.Server(m.node.ID()); set != m.gateway.Set() {
			m.gateway.Apply(set, nil)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
