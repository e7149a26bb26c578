package member

import (
	"quorate/devices"
	"quorate/fsm"
	"quorate/pki"
	"quorate/redundancy"
)

func (s *Settings) allowedHealthURLs() (*devices.Allowed, error) {
	return s.allow("redundancy.allowedUrls", s.Redundancy.AllowedURLs)
}

// newProber makes what probes the peers, and notes in p by what rule it calls their health URLs.
func (p *parts) newProber(m *Member, credentials *pki.Credentials, application *application) (redundancy.Prober, error) {
	s := p.settings
	listed, err := s.allowedHealthURLs()
	if err != nil {
		return nil, err
	}
	p.health = redundancy.HealthRule{State: func() *fsm.State { return m.node.Local().State }, Listed: listed, Plain: s.Dev}
	cfg := redundancy.ProberConfig{Certificate: application.certificate, Health: p.health, Logger: p.logger}
	if credentials != nil {
		cfg.TLS = credentials.MemberClientTLS
	}
	if !s.Dev {
		cfg.Trust = func(chain []byte) error { return s.verifyServer(application.peers, "peer", chain) }
	}
	return redundancy.NewProber(cfg), nil
}
