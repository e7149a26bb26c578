package server

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"github.com/gopcua/opcua/uapolicy"

	"quorate/opcua/channel"
)

func byteStrings(all ...[]byte) []byte {
	b := ua.NewBuffer(nil)
	for _, one := range all {
		b.WriteByteString(one)
	}
	return b.Bytes()
}

// encryptedSecret makes an RsaEncryptedSecret of a payload with gopcua's encoder and RSA, by the
// tables of Part 4 §7.40.2.3 and §7.40.2.4, or laid out as the .NET stack does.
func encryptedSecret(t testing.TB, policyURI string, dotNet bool, payload []byte) []byte {
	t.Helper()
	signing, encrypting, iv := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32), bytes.Repeat([]byte{3}, 16)
	if policyURI == ua.SecurityPolicyURIAes128Sha256RsaOaep {
		encrypting = encrypting[:16]
	}
	keys, size := byteStrings(signing, encrypting, iv), 2
	if dotNet {
		keys, size = slices.Concat(signing, encrypting, iv), 1
	}
	padding := byte(-(len(payload) + size) & 15)
	payload = slices.Concat(payload, bytes.Repeat([]byte{padding}, int(padding)), []byte{padding, 0}[:size])
	block, err := aes.NewCipher(encrypting)
	if err != nil {
		t.Fatal(err)
	}
	cipher.NewCBCEncrypter(block, iv).CryptBlocks(payload, payload)
	crypt, err := uapolicy.Asymmetric(policyURI, clientIdentity().key, &serverIdentity().key.PublicKey)
	if err == nil {
		keys, err = crypt.Encrypt(keys)
	}
	if err != nil {
		t.Fatal(err)
	}
	thumbprint := sha1.Sum(serverIdentity().der)
	body := ua.NewBuffer(byteStrings([]byte(policyURI), thumbprint[:]))
	body.WriteTime(time.Now())
	body.WriteUint16(uint16(len(keys)))
	body.Write(slices.Concat(keys, payload))
	whole := ua.NewBuffer(nil)
	whole.WriteStruct(ua.NewFourByteNodeID(0, id.RsaEncryptedSecret))
	whole.WriteByte(ua.ExtensionObjectBinary)
	whole.WriteUint32(uint32(body.Len() + sha256.Size))
	whole.Write(body.Bytes())
	mac := hmac.New(sha256.New, signing)
	mac.Write(whole.Bytes())
	return mac.Sum(whole.Bytes())
}

func TestLongPasswordsComeAsEncryptedSecrets(t *testing.T) {
	long := bytes.Repeat([]byte("x"), 65)
	for _, policyURI := range channel.Policies()[1:] {
		s := serve(t, func(c *Config) {
			c.UserTokens = []*ua.UserTokenPolicy{{PolicyID: "user", TokenType: ua.UserTokenTypeUserName, SecurityPolicyURI: policyURI}}
			c.Authenticate = func(given Credentials) (Identity, ua.StatusCode) {
				if !bytes.Equal(given.Password, long) {
					return Identity{}, ua.StatusBadUserAccessDenied
				}
				return Identity{Name: "ada"}, ua.StatusOK
			}
		})
		c := s.dial(t)
		if _, err := c.CreateSession(t.Context(), sessionConfig()); err != nil {
			t.Fatal(err)
		}
		token := authenticationToken(t, s)
		sealed := func(dotNet bool, password []byte) []byte {
			session := s.services.sessions.find(token)
			session.mu.Lock()
			defer session.mu.Unlock()
			return encryptedSecret(t, policyURI, dotNet, byteStrings(session.nonce, password))
		}
		try := func(what string, secret []byte, want error) {
			t.Helper()
			user := &ua.UserNameIdentityToken{PolicyID: "user", UserName: "ada", Password: secret}
			req := &ua.ActivateSessionRequest{ClientSignature: &ua.SignatureData{}, UserIdentityToken: ua.NewExtensionObject(user), UserTokenSignature: &ua.SignatureData{}}
			if err := c.SecureChannel().SendRequest(t.Context(), req, token, func(ua.Response) error { return nil }); !errors.Is(err, want) {
				t.Errorf("%s, %s: %v, want %v", policyURI, what, err, want)
			}
		}
		good := sealed(false, long)
		forged := slices.Clone(good)
		forged[len(forged)-1]++
		try("another signature", forged, ua.StatusBadIdentityTokenInvalid)
		try("cut short", good[:len(good)-1], ua.StatusBadIdentityTokenInvalid)
		try("by the standard", good, nil)
		try("once more", good, ua.StatusBadIdentityTokenInvalid)
		try("as .NET has it", sealed(true, long), nil)
		try("the longest, and wrong", sealed(true, make([]byte, MaxPasswordBytes)), ua.StatusBadUserAccessDenied)
		try("too long", sealed(true, make([]byte, MaxPasswordBytes+1)), ua.StatusBadIdentityTokenInvalid)
	}
}

// FuzzEncryptedSecret takes its input for the whole, and for the payload of one that is well signed.
func FuzzEncryptedSecret(f *testing.F) {
	nonce := bytes.Repeat([]byte{7}, nonceLength)
	payload := byteStrings(nonce, []byte("lovelace"))
	f.Add(payload)
	f.Add(encryptedSecret(f, tokenSecurity, false, payload))
	f.Add(encryptedSecret(f, tokenSecurity, true, payload))
	f.Fuzz(func(t *testing.T, data []byte) {
		if secret, err := channel.DecryptSecret(tokenSecurity, serverIdentity().key, data, nonce); err == nil && string(secret) != "lovelace" {
			t.Errorf("%q was forged", secret)
		}
		_, err := channel.DecryptSecret(tokenSecurity, serverIdentity().key, encryptedSecret(t, tokenSecurity, true, data), nonce)
		if err == nil && !bytes.HasPrefix(data, byteStrings(nonce)[:nonceLength/2]) {
			t.Errorf("no nonce in %x", data)
		}
	})
}

func TestTokensOfSignEndpointsNameTheirPolicy(t *testing.T) {
	s := serve(t, withUsers(clientIdentity()), func(c *Config) {
		for i := range c.Offers[1:] {
			c.Offers[i+1].Mode = ua.MessageSecurityModeSign
		}
	})
	endpoints, err := opcua.GetEndpoints(t.Context(), s.url)
	if err != nil {
		t.Fatal(err)
	}
	byID := map[string]string{}
	for _, e := range endpoints[1:] {
		for _, p := range e.UserIdentityTokens {
			if p.SecurityPolicyURI != e.SecurityPolicyURI || byID[p.PolicyID] != "" {
				t.Errorf("%s offers %+v", e.SecurityPolicyURI, p)
			}
			byID[p.PolicyID] = p.SecurityPolicyURI
		}
		ada := opcua.AuthUsername("ada", "lovelace")
		if err := s.login(t, e.SecurityPolicyURI, ua.UserTokenTypeUserName, ada); err != nil {
			t.Errorf("%s: %v", e.SecurityPolicyURI, err)
		}
		// A client may have stored the endpoint when its tokens named no policy.
		for _, p := range e.UserIdentityTokens {
			p.PolicyID, _, _ = strings.Cut(p.PolicyID, "-")
			p.SecurityPolicyURI = ""
		}
		s.connect(t, opcua.Certificate(clientIdentity().der), opcua.PrivateKey(clientIdentity().key), ada,
			opcua.SecurityFromEndpoint(e, ua.UserTokenTypeUserName))
	}
}
