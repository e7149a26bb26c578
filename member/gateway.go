package member

import (
	"path/filepath"

	"quorate/gateway"
)

// openGateway makes the gateway. It has no sources until its feed starts.
func (p *parts) openGateway(m *Member, application *application) error {
	recent, err := p.openHistory(m)
	if err != nil {
		return err
	}
	m.sources = p.newSourceFeed(m, filepath.Join(p.settings.DataDir, sourcesFile))
	m.login = sourceLogin{p.settings, application}
	m.gateway = gateway.New(gateway.Config{
		Member: p.settings.Member, Logger: p.logger, Tunnels: p.tunnels, History: recent,
		Session: m.login.options, Indexes: m.sources.indexes,
		Device: m.device, Changed: m.node.Changed,
	})
	p.undo = append(p.undo, func() error { m.gateway.Close(); return nil })
	return nil
}
