package redundancy

import (
	"errors"
	"fmt"

	"quorate/opcua/appcert"
)

// errUnproven is in the error of a probe at which something answered that is not known to be the peer.
var errUnproven = errors.New("what answers is not proven to be the peer")

var errNoSecurity = errors.New("it offers no security that this member knows, and outside dev a probe never takes None")

// identify judges the certificate of what answers at the peer's URL; nil is that of an endpoint
// without security. Trust alone would not do: clients and sources are trusted too.
func (p *probe) identify(chain []byte) error {
	if len(chain) == 0 {
		return fmt.Errorf("%w: %w", errUnproven, errNoSecurity)
	}
	if err := p.prober.Trust(chain); err != nil {
		return fmt.Errorf("%w: %w", errUnproven, err)
	}
	shown, err := appcert.ParseChain(chain)
	if err != nil {
		return fmt.Errorf("%w: %w", errUnproven, err)
	}
	if uri := appcert.URI(shown[0]); uri != p.target.ApplicationURI {
		return fmt.Errorf("%w: its certificate is of %q, and the topology declares %q for %s: correct applicationUri or endpointUrl",
			errUnproven, bounded(uri, maxDescribedBytes), p.target.ApplicationURI, p.target.Server)
	}
	return nil
}

// identifySelf takes this member's own certificate, which need be in no list, and no other.
func (p *prober) identifySelf(chain []byte) error {
	if len(chain) == 0 {
		return errNoSecurity
	}
	shown, err := appcert.ParseChain(chain)
	if err != nil {
		return err
	}
	der, _ := p.Certificate()
	own, err := appcert.ParseChain(der)
	if err != nil {
		return err
	}
	if !shown[0].Equal(own[0]) {
		return errors.New("what answers has another certificate than this member: opcua.endpointUrl must lead to this member")
	}
	return nil
}
