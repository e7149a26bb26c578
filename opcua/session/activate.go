package session

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/appcert"
	"quorate/opcua/channel"
)

// nonceLength is the least that Part 4 §5.7.2.2 allows.
const nonceLength = 32

// create asks for a session, and checks that the answer is signed for this request (Part 4 §5.7.2).
func (s *Session) create(ctx context.Context, endpointURL string, o Options, l *login, cfg channel.ClientConfig) (*ua.CreateSessionResponse, error) {
	nonce := make([]byte, nonceLength)
	_, _ = rand.Read(nonce) // never fails; see crypto/rand
	asked := cmp.Or(o.SessionTimeout, Timeout)
	created, err := Call[*ua.CreateSessionResponse](ctx, s, &ua.CreateSessionRequest{
		ClientDescription: l.ClientDescription, EndpointURL: endpointURL, SessionName: cmp.Or(o.Name, "Quorate"),
		ClientNonce: nonce, ClientCertificate: cfg.Certificate, RequestedSessionTimeout: float64(asked.Milliseconds()),
	})
	if err != nil {
		return nil, err
	}
	s.token, s.timeout = created.AuthenticationToken, asked
	if revised := created.RevisedSessionTimeout; revised > 0 {
		s.timeout = time.Duration(min(revised, math.MaxUint32) * float64(time.Millisecond))
	}
	if s.policy == ua.SecurityPolicyURINone {
		return created, nil
	}
	own, err := appcert.ParseChain(cfg.Certificate)
	if err != nil {
		return nil, fmt.Errorf("certificate: %w", err)
	}
	// The policy decides the algorithm, whatever the server calls it. Older servers sign the whole
	// chain and not the leaf (Part 4 §6.1.8).
	signature := &ua.SignatureData{Algorithm: channel.SignatureAlgorithm(s.policy), Signature: created.ServerSignature.Signature}
	for _, signed := range [][]byte{own[0].Raw, cfg.Certificate} {
		if err = channel.Verify(s.policy, cfg.ServerCertificate, slices.Concat(signed, nonce), signature); err == nil {
			return created, nil
		}
	}
	return nil, err
}

// activate proves that this application has its key, and logs the user in (Part 4 §5.7.3).
func (s *Session) activate(ctx context.Context, o Options, l *login, created *ua.CreateSessionResponse) (err error) {
	var challenge []byte
	if s.policy != ua.SecurityPolicyURINone || l.AuthPolicyURI != "" {
		leaf, err := leafOf(created.ServerCertificate)
		if err != nil {
			return err
		}
		challenge = slices.Concat(leaf.Raw, created.ServerNonce)
	}
	request := &ua.ActivateSessionRequest{LocaleIDs: []string{"en"}, UserIdentityToken: ua.NewExtensionObject(l.UserIdentityToken)}
	if request.ClientSignature, err = channel.Sign(s.policy, o.Key, challenge); err != nil {
		return fmt.Errorf("sign for the application: %w", err)
	}
	switch token := l.UserIdentityToken.(type) {
	case *ua.X509IdentityToken:
		if request.UserTokenSignature, err = channel.Sign(l.AuthPolicyURI, o.UserKey, challenge); err != nil {
			return fmt.Errorf("sign for the user: %w", err)
		}
	case *ua.UserNameIdentityToken:
		// The length, the password and the server's nonce (Part 4 §7.41.2.2).
		length := binary.LittleEndian.AppendUint32(nil, uint32(len(o.Password)+len(created.ServerNonce)))
		secret := slices.Concat(length, []byte(o.Password), created.ServerNonce)
		if token.Password, err = channel.Encrypt(l.AuthPolicyURI, created.ServerCertificate, secret); err != nil {
			return fmt.Errorf("encrypt the password for the server's certificate: %w", err)
		}
		token.EncryptionAlgorithm = channel.EncryptionAlgorithm(l.AuthPolicyURI)
	}
	_, err = Call[*ua.ActivateSessionResponse](ctx, s, request)
	return err
}
