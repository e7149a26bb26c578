package member

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
)

// trusting returns TLS for calls to a server of others. It trusts the authorities in a file, and
// without a file those of the system.
func trusting(file string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if file == "" {
		return config, nil
	}
	authorities, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(authorities) {
		return nil, fmt.Errorf("%s holds no certificate in PEM", file)
	}
	return config, nil
}
