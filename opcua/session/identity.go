package session

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/appcert"
)

// A certificate that is trusted may still be another server's: an authority signs many, and anybody
// can answer GetEndpoints. So what discovery said is compared with the certificate before the
// channel is opened (Part 4 §5.5.1), and with the answer to CreateSession before the user is named
// (Part 4 §5.7.2.2).

// ErrMismatch is in the error of a server that is refused for what Options.AllowMismatch lets pass.
var ErrMismatch = errors.New("it may not be the server that is meant")

func mismatch(status ua.StatusCode, format string, args ...any) error {
	return mismatchError{fmt.Sprintf(format, args...), status}
}

// mismatchError has the standard's status too, without its long text.
type mismatchError struct {
	what   string
	status ua.StatusCode
}

func (e mismatchError) Error() string   { return e.what + ": " + ErrMismatch.Error() }
func (e mismatchError) Unwrap() []error { return []error{ErrMismatch, e.status} }

func secured(e *ua.EndpointDescription) bool { return e.SecurityPolicyURI != ua.SecurityPolicyURINone }

// usesCertificate reports whether anything depends on the server's certificate. Without security a
// password is still encrypted for it, and a user's key signs it.
func (o Options) usesCertificate(e *ua.EndpointDescription) bool {
	return secured(e) || o.User != "" || len(o.UserCertificate) > 0
}

// identify decides, from what discovery said, whether the server is spoken to at all. Verify is
// asked last, so that it never remembers a certificate that is refused.
func (o Options) identify(endpointURL string, e *ua.EndpointDescription) error {
	if !o.AllowMismatch {
		if err := o.match(endpointURL, e); err != nil {
			return err
		}
	}
	if o.Verify != nil {
		var shown []byte
		if secured(e) {
			shown = e.ServerCertificate
		}
		if err := o.Verify(endpointURL, shown); err != nil {
			return err
		}
	}
	if o.VerifyRecipient != nil && !secured(e) && o.usesCertificate(e) {
		return o.VerifyRecipient(endpointURL, e.ServerCertificate)
	}
	return nil
}

// match compares the endpoint with the application that is wanted, and its certificate with both
// the endpoint and the URL.
func (o Options) match(endpointURL string, e *ua.EndpointDescription) error {
	described := applicationURI(e)
	if o.ApplicationURI != "" && described != o.ApplicationURI {
		return mismatch(ua.StatusBadServerURIInvalid, "the server is %q, not %q", described, o.ApplicationURI)
	}
	if !o.usesCertificate(e) {
		return nil
	}
	leaf, err := leafOf(e.ServerCertificate)
	if err != nil {
		return err
	}
	u, err := url.Parse(endpointURL)
	if err != nil {
		return err
	}
	if !namesHost(leaf, u.Hostname()) {
		return mismatch(ua.StatusBadCertificateHostNameInvalid, "the server's certificate is for the hosts %q, not for %q", hostsOf(leaf), u.Hostname())
	}
	if uris := appcert.URIs(leaf); !slices.Contains(uris, described) {
		return mismatch(ua.StatusBadCertificateURIInvalid, "the server calls itself %q, and its certificate is for %q", described, uris)
	}
	return nil
}

func applicationURI(e *ua.EndpointDescription) string {
	if e.Server == nil {
		return ""
	}
	return e.Server.ApplicationURI
}

// leafOf returns the first certificate of a server's chain.
func leafOf(chain []byte) (*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, errors.New("the server shows no certificate")
	}
	certificates, err := appcert.ParseChain(chain)
	if err != nil {
		return nil, fmt.Errorf("the server's certificate can't be read (%w): give the server a new one", err)
	}
	return certificates[0], nil
}

func hostsOf(c *x509.Certificate) []string {
	hosts := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// namesHost also takes an address that is written as a DNS name, as many devices have it, and one
// name of the loopback interface for another. No name is resolved: who can forge a server can forge
// that answer.
func namesHost(c *x509.Certificate, host string) bool {
	return c.VerifyHostname(host) == nil || slices.ContainsFunc(hostsOf(c), func(named string) bool {
		return strings.EqualFold(named, host) || isLoopback(named) && isLoopback(host)
	})
}

func isLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// confirm compares the answer to CreateSession with what discovery said: chosen, among discovered.
func (o Options) confirm(chosen *ua.EndpointDescription, discovered []*ua.EndpointDescription, answer *ua.CreateSessionResponse) error {
	if !o.usesCertificate(chosen) {
		return nil
	}
	// The password is encrypted for the certificate of this answer, so no option lets another pass.
	checked, err := leafOf(chosen.ServerCertificate)
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(answer.ServerCertificate, checked.Raw) {
		return fmt.Errorf("the server has another certificate in the session than at discovery; if it was just renewed, try again: %w", ua.StatusBadCertificateInvalid)
	}
	if o.AllowMismatch {
		return nil
	}
	for _, e := range answer.ServerEndpoints {
		if e != nil && applicationURI(e) != "" && applicationURI(e) != applicationURI(chosen) && offerOf(e) == offerOf(chosen) {
			return mismatch(ua.StatusBadSecurityChecksFailed, "the server is %q in the session, and was %q at discovery", applicationURI(e), applicationURI(chosen))
		}
	}
	if before, now := offersOf(discovered), offersOf(answer.ServerEndpoints); !slices.Equal(before, now) {
		return mismatch(ua.StatusBadSecurityChecksFailed, "the server lists other endpoints in the session (%d) than at discovery (%d)", len(now), len(before))
	}
	return nil
}

// offersOf returns the different offers of the endpoints with this client's transport, sorted.
func offersOf(endpoints []*ua.EndpointDescription) []string {
	var offers []string
	for _, e := range endpoints {
		if e != nil && overTCP(e) {
			offers = append(offers, offerOf(e))
		}
	}
	slices.Sort(offers)
	return slices.Compact(offers)
}

// offerOf is what a client chooses an endpoint and a login by. The endpoint's URL is left out: this
// client keeps to the one that it was given.
func offerOf(e *ua.EndpointDescription) string {
	var tokens []string
	for _, t := range e.UserIdentityTokens {
		if t != nil {
			tokens = append(tokens, fmt.Sprintf("%d %q %q", t.TokenType, t.PolicyID, t.SecurityPolicyURI))
		}
	}
	slices.Sort(tokens)
	return fmt.Sprintf("%q %d %d %q", e.SecurityPolicyURI, e.SecurityMode, e.SecurityLevel, tokens)
}
