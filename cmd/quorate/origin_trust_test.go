package main

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
	"golang.org/x/text/encoding/unicode"
)

// hostKey is the nth key, as it stands in a line of known_hosts.
func hostKey(n byte) string {
	key, err := ssh.NewPublicKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize)).Public())
	must(err)
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

var knownHosts = strings.Join([]string{
	"# files:22 SSH-2.0-OpenSSH_9.2",
	"other,files " + hostKey(1) + " a comment of some words",
	"[files]:2222 " + hostKey(2),
	"a line that is none",
	knownhosts.HashHostname("hashed") + " " + hostKey(3),
	"*.plant,!old.plant " + hostKey(4),
	"files " + hostKey(5),
	"@revoked * " + hostKey(5),
	"@cert-authority * " + hostKey(6),
	"files " + hostKey(1),
	"[::1]:2222 " + hostKey(7),
}, "\r\n")

func TestKeysOfOneHostAreTaken(t *testing.T) {
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(knownHosts)
	if err != nil {
		t.Fatal(err)
	}
	for _, raw := range []string{knownHosts, "\ufeff" + knownHosts, wide} {
		text, err := readText(strings.NewReader(raw), "--known-hosts", "-")
		if err != nil {
			t.Fatal(err)
		}
		for address, want := range map[string]string{
			"files": "files " + hostKey(1), "FILES:22": "FILES " + hostKey(1), "files:2222": "[files]:2222 " + hostKey(2),
			"hashed": "hashed " + hostKey(3), "new.plant": "new.plant " + hostKey(4), "[::1]:2222": "[::1]:2222 " + hostKey(7),
		} {
			if got, err := keysOfHost(text, address); err != nil || !slices.Equal(got, []string{want}) {
				t.Errorf("%s: %q, %v", address, got, err)
			}
		}
		_, err = keysOfHost(text, "old.plant")
		mustHave(t, fmt.Sprint(err), "no key for old.plant; ssh-keyscan -p 22 old.plant")
	}
}

func FuzzKeysOfHost(f *testing.F) {
	f.Add(knownHosts, "files")
	f.Fuzz(func(t *testing.T, text, address string) {
		if lines, err := keysOfHost(text, address); (err == nil) == (len(lines) == 0) {
			t.Errorf("%q, %v", lines, err)
		}
	})
}

func TestKeyBesideAnAuthorityIsNotSent(t *testing.T) {
	block := func(kind string) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte(kind)}))
	}
	if got, err := certificatesOf(block("PRIVATE KEY") + block("CERTIFICATE")); err != nil || got != block("CERTIFICATE") {
		t.Errorf("%q, %v", got, err)
	}
	_, err := certificatesOf(block("PRIVATE KEY"))
	mustHave(t, fmt.Sprint(err), "no certificate")
}
