package channel

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"

	"github.com/gopcua/opcua/ua"
)

// secretPrefixes are how an RsaEncryptedSecret begins: its data type, i=17545, in the four-byte or
// the numeric form of a NodeId, and the mask of a binary body.
var secretPrefixes = [][]byte{{1, 0, 0x89, 0x44, 1}, {2, 0, 0, 0x89, 0x44, 0, 0, 1}}

// IsEncryptedSecret reports whether data begins as an RsaEncryptedSecret (Part 4 §7.40.2.4).
func IsEncryptedSecret(data []byte) bool { return secretBody(data) != nil }

func secretBody(data []byte) []byte {
	for _, prefix := range secretPrefixes {
		if body, ok := bytes.CutPrefix(data, prefix); ok {
			return body
		}
	}
	return nil
}

// fields reads values one after the other. Once one is missing, bad is set and all are empty.
type fields struct {
	rest []byte
	bad  bool
}

func (f *fields) take(n int) []byte {
	if f.bad || n < 0 || n > len(f.rest) {
		f.bad = true
		return nil
	}
	taken := f.rest[:n]
	f.rest = f.rest[n:]
	return taken
}

// number reads an integer of two or four bytes; one of four has a sign.
func (f *fields) number(size int) int {
	var b [4]byte
	copy(b[:], f.take(size))
	return int(int32(binary.LittleEndian.Uint32(b[:])))
}

func (f *fields) byteString() []byte {
	if n := f.number(4); n != -1 {
		return f.take(n)
	}
	return nil
}

// DecryptSecret takes the secret out of an RsaEncryptedSecret that was made for key under a policy,
// and with the server's last nonce. Its error is a ua.StatusCode, the same whatever is wrong.
func DecryptSecret(policyURI string, key *rsa.PrivateKey, data, nonce []byte) ([]byte, error) {
	failed := ua.StatusBadSecurityChecksFailed
	p := policyByURI(policyURI)
	if p == nil || !p.secure || key == nil {
		return nil, failed
	}
	f := fields{rest: secretBody(data)}
	if length := f.number(4); length != len(f.rest) || string(f.byteString()) != p.uri {
		return nil, failed
	}
	f.byteString() // The thumbprint says which key to take, and there is one.
	f.take(8)      // The nonce shows that it is fresh; SigningTime would only lock out wrong clocks.
	keyData := f.take(f.number(2))
	payload := f.take(len(f.rest) - signatureLength)
	// The keys fit into one RSA block under every policy.
	if f.bad || len(keyData) != key.Size() || len(payload)%blockLength != 0 {
		return nil, failed
	}
	keyData, err := p.decrypt(key, keyData)
	if err != nil {
		return nil, failed
	}
	signing, encrypting, iv, ok := p.secretKeys(keyData)
	mac := hmac.New(sha256.New, signing)
	mac.Write(data[:len(data)-signatureLength])
	if !ok || !hmac.Equal(mac.Sum(nil), f.rest) {
		return nil, failed
	}
	block, err := aes.NewCipher(encrypting)
	if err != nil {
		return nil, failed
	}
	plain := fields{rest: make([]byte, len(payload))}
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain.rest, payload)
	// What follows these two is padding. It is signed, and not looked at: its size has two bytes in
	// the standard and one in the .NET stack.
	given, secret := plain.byteString(), plain.byteString()
	if plain.bad || subtle.ConstantTimeCompare(given, nonce) != 1 {
		return nil, failed
	}
	return secret, nil
}

// secretKeys reads KeyData: three ByteStrings by the standard, and the bare keys from the .NET stack.
func (p *policy) secretKeys(keyData []byte) (signing, encrypting, iv []byte, ok bool) {
	f := fields{rest: keyData}
	if len(keyData) == signatureKeyLength+p.symmetricKeyLength+blockLength {
		return f.take(signatureKeyLength), f.take(p.symmetricKeyLength), f.take(blockLength), true
	}
	signing, encrypting, iv = f.byteString(), f.byteString(), f.byteString()
	return signing, encrypting, iv, len(signing) == signatureKeyLength && len(encrypting) == p.symmetricKeyLength && len(iv) == blockLength
}
