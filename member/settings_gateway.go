package member

import "quorate/origins/drivers"

// gatewaySettings say what the sources of its set may use of this member. They hold no secret, only
// where it is.
type gatewaySettings struct {
	Secrets []secretSettings `koanf:"secrets"`
}

func (s *Settings) checkGateway(f *findings) {
	checkSecrets(f, "gateway.secrets", s.Gateway.Secrets)
}

func secretsOf(all []secretSettings) (secrets []drivers.Secret) {
	for _, secret := range all {
		secrets = append(secrets, drivers.Secret(secret))
	}
	return secrets
}
