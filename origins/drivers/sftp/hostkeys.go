package sftp

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"path"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

const changedKeyAdvice = "if its administrator confirms that, update the origin with what ssh-keyscan prints"

// hostKeys are the keys that a server may have.
type hostKeys []ssh.PublicKey

// knownKeys picks the keys of an address from lines of known_hosts. Package knownhosts reads only
// files, and does not tell which types of keys to ask the server for.
func knownKeys(lines []string, address string) (hostKeys, error) {
	name := strings.ToLower(knownhosts.Normalize(address)) //nolint:misspell // The library's name.
	var keys, revoked hostKeys
	for i, line := range lines {
		for rest := []byte(line); ; {
			marker, hosts, key, _, next, err := ssh.ParseKnownHosts(rest)
			if errors.Is(err, io.EOF) {
				break
			}
			switch rest = next; {
			case err != nil:
				return nil, fmt.Errorf("sftp.knownHosts[%d] is no line of known_hosts: give what ssh-keyscan prints", i)
			case marker == "revoked":
				revoked = append(revoked, key)
			case marker != "":
				return nil, fmt.Errorf("sftp.knownHosts[%d] has a marker other than @revoked: give the server's own key", i)
			case matches(hosts, name):
				keys = append(keys, key)
			}
		}
	}
	if keys = slices.DeleteFunc(keys, revoked.has); len(keys) == 0 {
		return nil, fmt.Errorf("sftp.knownHosts has no key for %s: add what ssh-keyscan prints for that host and port", name)
	}
	return keys, nil
}

// matches applies the patterns of a line: hashed names, * and ?, and ! for an exception.
func matches(patterns []string, name string) bool {
	found := false
	for _, pattern := range patterns {
		pattern, negated := strings.CutPrefix(pattern, "!")
		var match bool
		if hashed, ok := strings.CutPrefix(pattern, "|1|"); ok {
			encodedSalt, sum, _ := strings.Cut(hashed, "|")
			salt, err := base64.StdEncoding.DecodeString(encodedSalt)
			mac := hmac.New(sha1.New, salt)
			mac.Write([]byte(name))
			match = err == nil && sum == base64.StdEncoding.EncodeToString(mac.Sum(nil))
		} else {
			// Brackets stand around a host with a port, and mean nothing else.
			plain := strings.NewReplacer(`\`, `\\`, "[", `\[`, "]", `\]`).Replace(strings.ToLower(pattern))
			match, _ = path.Match(plain, name)
		}
		if match && negated {
			return false
		}
		found = found || match
	}
	return found
}

func (keys hostKeys) has(key ssh.PublicKey) bool {
	return slices.ContainsFunc(keys, func(k ssh.PublicKey) bool { return bytes.Equal(k.Marshal(), key.Marshal()) })
}

func (keys hostKeys) check(_ string, _ net.Addr, key ssh.PublicKey) error {
	if keys.has(key) {
		return nil
	}
	return fmt.Errorf("the host key has changed: the server has %s %s, which is not in sftp.knownHosts; %s",
		key.Type(), ssh.FingerprintSHA256(key), changedKeyAdvice)
}

// algorithms keeps a server with several keys from showing one that is not known.
func (keys hostKeys) algorithms() []string {
	var all []string
	for _, key := range keys {
		if key.Type() == ssh.KeyAlgoRSA {
			all = append(all, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256)
		} else {
			all = append(all, key.Type())
		}
	}
	return all
}
