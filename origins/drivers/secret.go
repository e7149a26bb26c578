package drivers

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"quorate/origins/driver"
)

// MaxSecretBytes is the size of the largest secret.
const MaxSecretBytes = 64 << 10

// Secret is a password or key that a member has, in a file or in a variable of its environment.
type Secret struct {
	Name, File, Variable string
	// Hosts may get it: HOST, on any port, or HOST:PORT. Names are compared, and never resolved.
	Hosts []string
}

func (o *Opener) secret(field, name, address, defaultPort string) (driver.Secret, error) {
	return FindSecret(o.Secrets, "origins.secrets", field, name, address, defaultPort)
}

// FindSecret returns the secret that a field names among those of a member's setting, if the server
// at HOST or HOST:PORT may get it. It is nil if the field is empty.
func FindSecret(secrets []Secret, setting, field, name, address, defaultPort string) (driver.Secret, error) {
	if name == "" {
		return nil, nil
	}
	i := slices.IndexFunc(secrets, func(s Secret) bool { return s.Name == name })
	if i < 0 {
		// The name is left out: it may be a password that was typed in its place.
		return nil, fmt.Errorf("%s names no secret of this member: add it to the member's setting %s", field, setting)
	}
	host, port := splitAddress(address)
	if port == "" {
		port = defaultPort
	}
	for _, allowed := range secrets[i].Hosts {
		if h, p := splitAddress(allowed); h != "" && lower(h) == lower(host) && (p == "" || p == port) {
			return func() (string, error) { return secrets[i].read(setting) }, nil
		}
	}
	return nil, fmt.Errorf("%s: this member does not give the secret %q to %q: add that to its hosts in the member's setting %s",
		field, name, net.JoinHostPort(host, port), setting)
}

// lower folds ASCII alone: letters that Unicode takes for the same may be another host.
func lower(host string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r - 'A' + 'a'
		}
		return r
	}, host)
}

func splitAddress(address string) (host, port string) {
	if host, port, err := net.SplitHostPort(address); err == nil && strings.Trim(port, "0123456789") == "" {
		return host, port
	}
	if strings.HasPrefix(address, "[") && strings.HasSuffix(address, "]") {
		return address[1 : len(address)-1], ""
	}
	return address, ""
}

// endpointAddress returns the server of an S3 endpoint, and the port of its scheme.
func endpointAddress(endpoint string) (address, defaultPort string, err error) {
	u, err := url.Parse(endpoint)
	if err != nil || u.User != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return "", "", errors.New("s3.endpoint must be https://HOST[:PORT] or http://HOST[:PORT]")
	}
	if u.Scheme == "http" {
		return u.Host, "80", nil
	}
	return u.Host, "443", nil
}

// read drops what editors add: a byte order mark, and the end of the last line.
func (s Secret) read(setting string) (string, error) {
	text, err := s.text()
	if err == nil {
		text = strings.TrimPrefix(text, "\ufeff")
		if line, ok := strings.CutSuffix(text, "\n"); ok {
			text = strings.TrimSuffix(line, "\r")
		}
		switch {
		case text == "":
			err = errors.New("it is empty")
		case len(text) > MaxSecretBytes:
			err = fmt.Errorf("it has more than %d bytes", MaxSecretBytes)
		case strings.HasPrefix(text, "\xff\xfe"), strings.HasPrefix(text, "\xfe\xff"):
			err = errors.New("it is UTF-16, and must be UTF-8")
		default:
			return text, nil
		}
	}
	return "", fmt.Errorf("the secret %q of this member's setting %s: %w", s.Name, setting, err)
}

func (s Secret) text() (string, error) {
	if s.File == "" {
		text, ok := os.LookupEnv(s.Variable)
		if !ok {
			return "", errors.New("its variable is not set")
		}
		return text, nil
	}
	text, err := readRegular(s.File)
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = fmt.Errorf("its file can't be read: %w", e.Err)
	}
	return text, err
}

func readRegular(path string) (string, error) {
	if info, err := os.Stat(path); err != nil {
		return "", err
	} else if !info.Mode().IsRegular() {
		return "", errors.New("its file is no regular file")
	}
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(io.LimitReader(f, 2*MaxSecretBytes))
	return string(text), err
}
