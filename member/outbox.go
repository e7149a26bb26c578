package member

import "quorate/node"

type outboxSettings struct{}

func defaultOutboxSettings() outboxSettings { return outboxSettings{} }

func (s *Settings) checkOutbox(*findings) {}

func (p *parts) addOutbox(*node.Config) error { return nil }
