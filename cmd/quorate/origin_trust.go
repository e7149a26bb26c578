package main

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// readText reads the file that a flag names, also if it is in UTF-16, as PowerShell's > writes it.
func readText(stdin io.Reader, flag, name string) (string, error) {
	raw, err := readDocument(stdin, flag, name)
	if err != nil {
		return "", err
	}
	decoded, _, err := transform.Bytes(unicode.BOMOverride(unicode.UTF8.NewDecoder()), raw)
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", flag, name, err)
	}
	return string(decoded), nil
}

// certificatesOf returns the certificates of a PEM text alone. A key beside them must not get into
// the registry, which every viewer reads.
func certificatesOf(text string) (string, error) {
	var certificates []byte
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}
	if certificates == nil {
		return "", errors.New("it has no certificate in PEM, which begins with -----BEGIN CERTIFICATE-----")
	}
	return string(certificates), nil
}

// keysOfHost returns a line for each key that a known_hosts file has for an address and does not
// revoke. The lines name no other host.
func keysOfHost(text, address string) ([]string, error) {
	if address == "" {
		return nil, errors.New("--address is needed to find the server's keys")
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port = strings.Trim(address, "[]"), "22"
	}
	check, err := hostKeyCheck(text)
	if err != nil {
		return nil, err
	}
	// The library tells the keys of a host only when it refuses another.
	other, err := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		return nil, err
	}
	var lines []string
	// ssh writes names in lower case.
	for _, name := range []string{net.JoinHostPort(host, port), net.JoinHostPort(strings.ToLower(host), port)} {
		var refused *knownhosts.KeyError
		if !errors.As(check(name, &net.TCPAddr{}, other), &refused) {
			continue
		}
		for _, known := range refused.Want {
			line := knownhosts.Line([]string{net.JoinHostPort(host, port)}, known.Key)
			if check(name, &net.TCPAddr{}, known.Key) == nil && !slices.Contains(lines, line) {
				lines = append(lines, line)
			}
		}
	}
	if lines == nil {
		return nil, fmt.Errorf("it has no key for %s; ssh-keyscan -p %s %s prints the server's, to be compared with what its administrator says",
			address, quote(port), quote(host))
	}
	return lines, nil
}

// hostKeyCheck reads a known_hosts text. As ssh does, it passes over lines that it can't read; those
// of authorities too, as they are no keys of a host.
func hostKeyCheck(text string) (ssh.HostKeyCallback, error) {
	var usable strings.Builder
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		marked := 0
		if len(fields) > 0 && fields[0] == "@revoked" {
			marked = 1
		}
		// What follows the key is a comment.
		line = strings.Join(fields[:min(len(fields), marked+3)], " ") + "\n"
		if marker, _, _, _, _, err := ssh.ParseKnownHosts([]byte(line)); err == nil && (marker == "" || marked == 1) {
			usable.WriteString(line)
		}
	}
	// The library reads files only.
	file, err := os.CreateTemp("", "quorate-known-hosts-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(file.Name()) }()
	_, err = file.WriteString(usable.String())
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	return knownhosts.New(file.Name())
}
