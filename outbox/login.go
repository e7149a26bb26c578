package outbox

import (
	"crypto/tls"
	"fmt"
	"io"
	"os"
	"strings"
)

// MaxPasswordBytes bounds the file of a password.
const MaxPasswordBytes = 4096

// Login is how the outbox gets into a broker.
type Login struct {
	// TLS is nil for a plain connection.
	TLS *tls.Config
	// User is empty for none. PasswordFile is read at each connection, so it can be replaced.
	User, PasswordFile string
}

// Password reads the file, without the end of its line. No error quotes what is in it.
func (l Login) Password() (string, error) {
	if l.PasswordFile == "" {
		return "", nil
	}
	file, err := os.Open(l.PasswordFile)
	if err != nil {
		return "", err
	}
	defer func() { _ = file.Close() }()
	raw, err := io.ReadAll(io.LimitReader(file, MaxPasswordBytes+1))
	if err != nil {
		return "", err
	}
	password := strings.TrimRight(string(raw), "\r\n")
	if password == "" || len(raw) > MaxPasswordBytes {
		return "", fmt.Errorf("%s must hold a password of 1 to %d bytes", l.PasswordFile, MaxPasswordBytes)
	}
	return password, nil
}
