package member

import "quorate/node"

type adapterSettings struct{}

func defaultAdapterSettings() adapterSettings { return adapterSettings{} }

func (s *Settings) checkAdapters(*findings) {}

func (p *parts) addAdapterChecks(*node.Config) error { return nil }
