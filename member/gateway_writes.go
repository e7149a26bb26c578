package member

import (
	"context"
	"net"
	"time"

	"quorate/gateway"
	"quorate/node"
	"quorate/telemetry"
)

// lastWriteMargin is how long before its lease runs out a server stops writing. The guard resets
// the sockets 100 ms before, and would not reset one that is opened after that.
const lastWriteMargin = 150 * time.Millisecond

// attachWrites gives the writes their member, once it has a manager and a gateway.
func (p *parts) attachWrites(m *Member) {
	manager := m.manager.Load()
	m.writes.Attach(gateway.WritesConfig{
		Gateway: m.gateway, Peer: m.node.Bulk, Audit: telemetry.Unleveled(p.logger), Trail: m.audits.addWrite,
		Hold: func() gateway.Hold {
			if right := manager.Right(); right.Left > lastWriteMargin {
				return gateway.Hold{Term: right.Term, For: right.For}
			}
			return gateway.Hold{}
		},
		Guard: func(socket *net.TCPConn) func() { return m.guard.Hold(socket) },
		Admit: func(ctx context.Context) error {
			return m.node.AnswerMember(ctx, "write", func(node.Caller) error { return nil })
		},
	})
	p.undo = append(p.undo, func() error { m.writes.Close(); return nil })
}

// tellLevels writes the ServiceLevel to the sources that have a levelTo, until ctx ends.
func (m *Member) tellLevels(ctx context.Context) {
	manager := m.manager.Load()
	m.gateway.TellLevels(ctx, gateway.Leveller{Level: func() byte { return manager.Level().Value }, Subscribe: manager.Subscribe})
}
