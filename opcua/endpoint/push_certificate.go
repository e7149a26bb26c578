package endpoint

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"net"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/appcert"
	"quorate/opcua/certstore"
	"quorate/opcua/server"
	"quorate/opcua/space"
)

const (
	keyFormat = "PEM"
	// minKeyBits is that of RsaSha256ApplicationCertificateType (Part 12 §7.8.4.5).
	minKeyBits = 2048
	// maxKeyBytes bounds a private key in PEM, and maxSubjectBytes the subject of a signing request.
	maxKeyBytes     = 16 << 10
	maxSubjectBytes = 1024
	minNonceBytes   = 32
)

// pendingCertificate waits for ApplyChanges of the session that gave it.
type pendingCertificate struct {
	owner server.CallingSession
	chain []*x509.Certificate
	key   *rsa.PrivateKey
}

// ofOurGroup checks the first two arguments. A null means the default.
func ofOurGroup(c pushCall) bool {
	is := func(i int, ids ...uint32) bool {
		n := argument[*ua.NodeID](c, i)
		return n == nil || slices.Contains(keys(append(ids, 0)...), space.KeyOf(n))
	}
	return is(0, applicationGroup) && is(1, certificateType, id.ApplicationCertificateType)
}

// createSigningRequest is CreateSigningRequest (Part 12 §7.10.7). A new key is made of the system's
// randomness alone, and is kept in memory until a certificate for it is applied.
func (p *pusher) createSigningRequest(_ context.Context, c pushCall) (any, ua.StatusCode) {
	subject, regenerate, nonce := argument[string](c, 2), argument[bool](c, 3), argument[[]byte](c, 4)
	if !ofOurGroup(c) || regenerate && len(nonce) > 0 && len(nonce) < minNonceBytes {
		return nil, ua.StatusBadInvalidArgument
	}
	chain, key := p.cfg.Certificate()
	present, err := appcert.ParseChain(chain)
	uri, uriErr := url.Parse(p.cfg.ApplicationURI)
	if err != nil || uriErr != nil {
		return nil, ua.StatusBadConfigurationError
	}
	own := present[0]
	request := &x509.CertificateRequest{
		RawSubject: own.RawSubject, URIs: []*url.URL{uri}, DNSNames: own.DNSNames, IPAddresses: own.IPAddresses, SignatureAlgorithm: x509.SHA256WithRSA,
	}
	for _, host := range p.cfg.Push.Hosts {
		switch ip := net.ParseIP(host); {
		case own.VerifyHostname(host) == nil:
		case ip != nil:
			request.IPAddresses = append(request.IPAddresses, ip)
		default:
			request.DNSNames = append(request.DNSNames, host)
		}
	}
	if subject != "" {
		if request.RawSubject = parseSubject(subject); request.RawSubject == nil {
			return nil, ua.StatusBadInvalidArgument
		}
	}
	if regenerate {
		if key, err = rsa.GenerateKey(rand.Reader, max(minKeyBits, key.N.BitLen())); err != nil {
			return nil, ua.StatusBadInternalError
		}
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, request, key)
	if err != nil {
		p.cfg.Logger.Error("no signing request can be made", "error", err)
		return nil, ua.StatusBadConfigurationError
	}
	if regenerate {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.requested = key
	}
	return der, ua.StatusOK
}

var subjectFields = map[string]asn1.ObjectIdentifier{
	"CN": {2, 5, 4, 3}, "C": {2, 5, 4, 6}, "L": {2, 5, 4, 7}, "S": {2, 5, 4, 8}, "ST": {2, 5, 4, 8}, "O": {2, 5, 4, 10}, "OU": {2, 5, 4, 11},
	"DC": {0, 9, 2342, 19200300, 100, 1, 25},
}

// parseSubject returns the DER of NAME=value pairs, or nil. Slashes separate them (Part 12 §7.9.4), or
// commas, as many clients have it; a value with one of these is in double quotes.
func parseSubject(text string) []byte {
	if len(text) > maxSubjectBytes || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) || strings.Count(text, `"`)%2 != 0 {
		return nil
	}
	var names pkix.RDNSequence
	quoted, start := false, 0
	for i, r := range text + "/" {
		quoted = quoted != (r == '"')
		if quoted || r != '/' && r != ',' {
			continue
		}
		pair := strings.TrimSpace(text[start:i])
		if start = i + 1; pair == "" {
			continue
		}
		name, value, _ := strings.Cut(pair, "=")
		name, value = strings.ToUpper(strings.TrimSpace(name)), strings.Trim(strings.TrimSpace(value), `"`)
		field := pkix.AttributeTypeAndValue{Type: subjectFields[name], Value: value}
		if field.Type == nil || value == "" || strings.Contains(value, `"`) {
			return nil
		}
		if name == "DC" { // An IA5String, by RFC 4519 §2.4.
			if utf8.RuneCountInString(value) != len(value) {
				return nil
			}
			field.Value = asn1.RawValue{Tag: asn1.TagIA5String, Bytes: []byte(value)}
		}
		names = append(names, pkix.RelativeDistinguishedNameSET{field})
	}
	der, err := asn1.Marshal(names)
	if err != nil || len(names) == 0 {
		return nil
	}
	return der
}

// updateCertificate is UpdateCertificate (Part 12 §7.10.5). Nothing changes before ApplyChanges.
func (p *pusher) updateCertificate(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	if !ofOurGroup(c) {
		return nil, ua.StatusBadInvalidArgument
	}
	chain, status := pushedChain(argument[[]byte](c, 2), argument[[][]byte](c, 3))
	if status != ua.StatusOK {
		return nil, status
	}
	key, status := pushedKey(argument[string](c, 4), argument[[]byte](c, 5))
	if status != ua.StatusOK {
		return nil, status
	}
	if status := p.checkCertificate(ctx, c, chain); status != ua.StatusOK {
		return nil, status
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	candidates := []*rsa.PrivateKey{key}
	if key == nil {
		_, current := p.cfg.Certificate()
		candidates = []*rsa.PrivateKey{p.requested, current}
	}
	i := slices.IndexFunc(candidates, func(k *rsa.PrivateKey) bool { return k != nil && k.PublicKey.Equal(chain[0].PublicKey) })
	switch {
	case i < 0:
		return nil, ua.StatusBadSecurityChecksFailed
	case p.owns(c) == ua.StatusBadSessionIDInvalid:
		return nil, ua.StatusBadTransactionPending
	}
	p.pending = &pendingCertificate{c.session, chain, candidates[i]}
	return true, ua.StatusOK
}

// pushedChain reads strictly, as the member does at its next start.
func pushedChain(certificate []byte, issuers [][]byte) ([]*x509.Certificate, ua.StatusCode) {
	der := slices.Concat(append([][]byte{certificate}, issuers...)...)
	if len(certificate) == 0 || len(der) > certstore.MaxChainBytes {
		return nil, ua.StatusBadCertificateInvalid
	}
	all, err := x509.ParseCertificates(der)
	if err != nil {
		return nil, ua.StatusBadCertificateInvalid
	}
	var chain []*x509.Certificate
	for _, c := range all { // Some clients give the issuers in both arguments.
		if !slices.ContainsFunc(chain, c.Equal) {
			chain = append(chain, c)
		}
	}
	if len(chain) > certstore.MaxChain {
		return nil, ua.StatusBadCertificateInvalid
	}
	return chain, ua.StatusOK
}

// pushedKey returns nil if none is given.
func pushedKey(format string, content []byte) (*rsa.PrivateKey, ua.StatusCode) {
	if len(content) == 0 {
		return nil, ua.StatusOK
	}
	if !strings.EqualFold(format, keyFormat) || len(content) > maxKeyBytes {
		return nil, ua.StatusBadNotSupported
	}
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
			return key, ua.StatusOK
		}
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		if key, ok := parsed.(*rsa.PrivateKey); ok {
			return key, ua.StatusOK
		}
	}
	return nil, ua.StatusBadNotSupported
}

// checkCertificate says whether clients can take a chain for this server's, and the other members for
// that of its probes.
func (p *pusher) checkCertificate(ctx context.Context, c pushCall, chain []*x509.Certificate) ua.StatusCode {
	leaf := chain[0]
	public, isRSA := leaf.PublicKey.(*rsa.PublicKey)
	switch {
	case !isRSA || public.N.BitLen() < minKeyBits:
		return ua.StatusBadCertificatePolicyCheckFailed
	case len(leaf.URIs) != 1 || leaf.URIs[0].String() != p.cfg.ApplicationURI:
		return ua.StatusBadCertificateURIInvalid
	case slices.ContainsFunc(p.cfg.Push.Hosts, func(host string) bool { return leaf.VerifyHostname(host) != nil }):
		return ua.StatusBadCertificateHostNameInvalid
	case len(leaf.ExtKeyUsage) > 0 && !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth) && !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny):
		return ua.StatusBadCertificateUseNotAllowed
	case p.cfg.Revocations != nil && p.cfg.Revocations.Certificate(leaf.Raw):
		return ua.StatusBadCertificateRevoked
	}
	items, status := p.groupItems(ctx, c)
	if status != ua.StatusOK {
		return status
	}
	if p.cfg.Applications == nil {
		return certstore.VerifyWithoutTrust(chain, sharedOf(items), p.cfg.Now())
	}
	// A probe shows no issuers, so these have to be in the lists already.
	return p.cfg.Applications.VerifyAsPeer(chain[:1], sharedOf(items))
}

// owns says whether the caller has a certificate pending, and drops that of a session that has ended.
// p.mu is held.
func (p *pusher) owns(c pushCall) ua.StatusCode {
	switch {
	case p.pending == nil || p.pending.owner.Ended():
		p.pending = nil
		return ua.StatusBadNothingToDo
	case p.pending.owner != c.session:
		return ua.StatusBadSessionIDInvalid
	}
	return ua.StatusOK
}

// applyChanges is ApplyChanges (Part 12 §7.10.6). Open channels keep the certificate that they have.
func (p *pusher) applyChanges(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if status := p.owns(c); status != ua.StatusOK {
		return nil, status
	}
	next := p.pending
	if status := p.checkCertificate(ctx, c, next.chain); status != ua.StatusOK { // The trust may have changed.
		return nil, status
	}
	if err := p.cfg.Push.Replace(next.chain[0].Raw, next.key); err != nil {
		p.cfg.Logger.Error("the pushed application certificate can't be stored", "user", c.user.Name, "error", err)
		return nil, ua.StatusBadConfigurationError
	}
	if p.pending = nil; p.requested == next.key {
		p.requested = nil
	}
	p.cfg.Logger.Info("the application certificate is replaced", "user", c.user.Name,
		"fingerprint", certstore.Fingerprint(next.chain[0].Raw), "expires", next.chain[0].NotAfter)
	return nil, ua.StatusOK
}

func (p *pusher) cancelChanges(_ context.Context, c pushCall) (any, ua.StatusCode) {
	p.mu.Lock()
	defer p.mu.Unlock()
	status := p.owns(c)
	if status == ua.StatusOK {
		p.pending = nil
	}
	return nil, status
}
