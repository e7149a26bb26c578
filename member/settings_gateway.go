package member

import (
	"time"

	"quorate/origins/drivers"
)

const (
	minCompareInterval     = time.Second
	defaultCompareInterval = 10 * time.Minute
	maxCompareInterval     = 24 * time.Hour
)

// gatewaySettings say what the sources of its set may use of this member. They hold no secret, only
// where it is.
type gatewaySettings struct {
	Secrets []secretSettings `koanf:"secrets"`
	// CompareInterval lies between two comparisons of the servers' sources; 0 is never.
	CompareInterval time.Duration   `koanf:"compareInterval"`
	History         historySettings `koanf:"history"`
}

func (s *Settings) checkGateway(f *findings) {
	checkSecrets(f, "gateway.secrets", s.Gateway.Secrets)
	if d := s.Gateway.CompareInterval; d != 0 {
		between(f, "gateway.compareInterval", d, minCompareInterval, maxCompareInterval)
	}
	s.Gateway.History.check(f)
}

func secretsOf(all []secretSettings) (secrets []drivers.Secret) {
	for _, secret := range all {
		secrets = append(secrets, drivers.Secret(secret))
	}
	return secrets
}
