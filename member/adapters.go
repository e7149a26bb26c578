package member

import (
	"time"

	"google.golang.org/grpc"

	"quorate/devices"
	"quorate/ncmp"
	"quorate/node"
	"quorate/pki"
)

// The range of adapters.checkInterval.
const (
	minAdapterCheckInterval = 100 * time.Millisecond
	maxAdapterCheckInterval = time.Hour
)

type adapterSettings struct {
	CheckInterval time.Duration `koanf:"checkInterval"`
	AllowedURLs   []string      `koanf:"allowedUrls"`
	NCMP          bool          `koanf:"ncmp"`
}

func defaultAdapterSettings() adapterSettings {
	return adapterSettings{CheckInterval: devices.DefaultInterval}
}

func (s *Settings) checkAdapters(f *findings) {
	between(f, "adapters.checkInterval", s.Adapters.CheckInterval, minAdapterCheckInterval, maxAdapterCheckInterval)
	if _, err := s.allowedURLs(); err != nil {
		f.add("adapters.allowedUrls", "%v", err)
	}
}

func (s *Settings) allowedURLs() (*devices.Allowed, error) {
	return s.allow("adapters.allowedUrls", s.Adapters.AllowedURLs)
}

// allow reads a setting's list of where members may call. In dev an empty one is loopback.
func (s *Settings) allow(setting string, entries []string) (*devices.Allowed, error) {
	if s.Dev && len(entries) == 0 {
		entries = []string{"localhost", "127.0.0.0/8", "::1"}
	}
	return devices.Allow(setting, entries...)
}

// addAdapterChecks has the member check adapters while it leads, and for the leader otherwise.
func (p *parts) addAdapterChecks(cfg *node.Config) (err error) {
	if p.allowed, err = p.settings.allowedURLs(); err != nil {
		return err
	}
	p.checker = devices.NewChecker(devices.Config{
		Allowed: p.allowed, Interval: p.settings.Adapters.CheckInterval, Logger: p.logger,
	})
	p.checker.Install(cfg)
	return nil
}

// ncmpRoutes are NCMP's REST paths, where they are switched on.
func (p *parts) ncmpRoutes(m *Member) map[string]ncmp.Handler {
	if !p.settings.Adapters.NCMP {
		return nil
	}
	return ncmp.Routes(func(who pki.Identity, address string) (grpc.ClientConnInterface, error) {
		return m.rpc.InProcess(who, address)
	})
}
