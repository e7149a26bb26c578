package member

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway"
	"quorate/opcua/appcert"
	"quorate/opcua/certstore"
	"quorate/opcua/session"
	"quorate/origins/drivers"
	quoratev1 "quorate/proto/quorate/v1"
)

// shownFingerprint is how many digits of a fingerprint an error has: too many to forge.
const shownFingerprint = 32

var errOnlyNone = errors.New("the source offers no security that this member knows: enable a policy there, or accept that with policy: None")

var errSourceRevoked = errors.New("the source's certificate or ApplicationUri is revoked: quorate access list shows by whom")

// sourceLogin is how a member logs in at sources, and which it believes.
type sourceLogin struct {
	settings    *Settings
	application *application
}

// options is gateway.Config.Session.
func (l sourceLogin) options(source *quoratev1.Source) (session.Options, error) {
	o := session.Options{
		Policy: source.GetPolicy(), Mode: source.GetMode(), User: source.GetUser(), AllowMismatch: source.GetAllowMismatch(),
		Name: "Quorate gateway " + l.settings.Member, VerifyRecipient: func(_ string, chain []byte) error { return l.verify(chain) },
		Verify: func(_ string, chain []byte) error {
			switch {
			case source.GetPolicy() == session.None:
				return nil
			case len(chain) == 0: // Anybody on the way may have struck the other endpoints from the list.
				return errOnlyNone
			}
			return l.verify(chain)
		},
	}
	o.Certificate, o.Key = l.application.certificate()
	var err error
	o.Password, err = l.password(source)
	return o, err
}

// password reads a source's password, if all its URLs may get it: so a spare URL that may not is
// noticed before it is needed.
func (l sourceLogin) password(source *quoratev1.Source) (password string, err error) {
	var read func() (string, error)
	for _, url := range gateway.URLsOf(source, l.settings.Member) {
		address, _, _ := strings.Cut(strings.TrimPrefix(url, "opc.tcp://"), "/")
		read, err = drivers.FindSecret(secretsOf(l.settings.Gateway.Secrets), "gateway.secrets", "passwordSecret", source.GetPasswordSecret(), address, "")
		if err != nil {
			return "", err
		}
	}
	if read == nil {
		return "", nil
	}
	return read()
}

// verify judges a source's certificate by the lists for applications.
func (l sourceLogin) verify(chain []byte) error {
	if l.application.revoked.Certificate(chain) {
		return errSourceRevoked
	}
	if l.application.trusted == nil {
		return nil
	}
	return l.settings.verifyServer(l.application.trusted, "source", chain)
}

// verifyServer judges the certificate of a server, which is a "source" or a "peer", and names the way out.
func (s *Settings) verifyServer(lists *certstore.Store, what string, chain []byte) error {
	status := lists.VerifyServer(chain)
	if status == ua.StatusOK {
		return nil
	}
	shown, err := appcert.ParseChain(chain)
	if err != nil || status != ua.StatusBadCertificateUntrusted && status != ua.StatusBadCertificateChainIncomplete {
		return fmt.Errorf("the %s's certificate is refused: %w", what, status)
	}
	if status == ua.StatusBadCertificateChainIncomplete {
		return fmt.Errorf("the authority %q of the %s's certificate is not known: quorate pki trust --group FILE adds it", shown[0].Issuer.CommonName, what)
	}
	dir, _ := filepath.Abs(s.DataDir)
	return fmt.Errorf("the %s's certificate is not trusted: compare its SHA-256 with the %s's own, and run on %s: "+
		"quorate pki trust --group --data-dir %q %s", what, what, s.Member, dir, certstore.Fingerprint(shown[0].Raw)[:shownFingerprint])
}
