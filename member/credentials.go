package member

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"quorate/pki"
)

// LoadCredentials loads the certificates, nil where there are none, which only dev allows. They must be those of this member.
func (s *Settings) LoadCredentials() (*pki.Credentials, error) {
	if s.TLS.Cert == "" {
		return nil, nil
	}
	var f findings
	for _, t := range []struct{ key, file string }{{"tls.ca", s.TLS.CA}, {"tls.cert", s.TLS.Cert}, {"tls.key", s.TLS.Key}} {
		file, err := os.Open(t.file)
		if err != nil {
			f.add(t.key, "%v", err)
			continue
		}
		closeQuietly(file)
	}
	if len(f) > 0 {
		return nil, errors.New(strings.Join(f, "; "))
	}
	credentials, err := pki.Load(s.TLS.Cert, s.TLS.Key, s.TLS.CA)
	if err != nil {
		return nil, fmt.Errorf("tls: %w", err)
	}
	identity := credentials.Identity()
	if !identity.Member || identity.Name != s.Member || identity.Site != s.Site {
		return nil, fmt.Errorf("tls.cert: is that of %s, not of member %s of site %s", identity.URI(), s.Member, s.Site)
	}
	if err := credentials.UseCRLs(s.TLS.CRL); err != nil {
		return nil, fmt.Errorf("tls.crl: %w", err)
	}
	return credentials, nil
}

// credentials loads the certificates and has the log told of each time that they are loaded again.
func (p *parts) credentials() (*pki.Credentials, error) {
	credentials, err := p.settings.LoadCredentials()
	if credentials == nil {
		return nil, err
	}
	credentials.OnReload(func(err error) {
		if err != nil {
			p.logger.Error("the changed certificates are refused, the ones before stay in use", "error", err)
			return
		}
		p.logger.Info("the certificates were read again")
	})
	credentials.OnCRL(func(file string, err error) {
		if err != nil {
			p.logger.Error("a CRL needs attention; the last good one stays in force", "file", file, "error", err)
			return
		}
		p.logger.Info("a CRL was read again", "file", file)
	})
	return credentials, nil
}
