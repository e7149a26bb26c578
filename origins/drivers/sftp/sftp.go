// Package sftp is the driver for SFTP servers. It logs in with a password or key, to a server whose
// host key the origin names. Package pool keeps its connections.
package sftp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"quorate/origins/driver"
	"quorate/origins/drivers/pool"
	quoratev1 "quorate/proto/quorate/v1"
)

// New returns the driver, without connecting. The secret is a private key in PEM if the settings
// have key_secret, and else a password.
func New(settings *quoratev1.SftpOrigin, secret driver.Secret) (driver.Driver, error) {
	if secret == nil {
		return nil, errors.New("sftp: give passwordSecret or keySecret")
	}
	address := pool.WithPort(settings.GetAddress(), "22")
	keys, err := knownKeys(settings.GetKnownHosts(), address)
	if err != nil {
		return nil, err
	}
	s := server{address, settings.GetUser(), cmp.Or(settings.GetPath(), "."), settings.GetKeySecret() != "", keys}
	return pool.New(pool.Config{
		Address: address, Connections: int(settings.GetConnections()), Secret: secret, Login: s.login,
	}), nil
}

type server struct {
	address, user, root string
	byKey               bool
	keys                hostKeys
}

func (s server) login(_ context.Context, conn net.Conn, secret string) (pool.Session, error) {
	methods, err := s.methods(secret)
	if err != nil {
		return nil, err
	}
	secured, channels, requests, err := ssh.NewClientConn(conn, s.address, &ssh.ClientConfig{
		User: s.user, Auth: methods, HostKeyCallback: s.keys.check, HostKeyAlgorithms: s.keys.algorithms(),
	})
	if none, ok := errors.AsType[*ssh.AlgorithmNegotiationError](err); ok && none.What == "host key" {
		return nil, fmt.Errorf("the host key has changed: the server has none of a type in sftp.knownHosts; %s", changedKeyAdvice)
	}
	if err != nil {
		return nil, err
	}
	client, err := sftp.NewClient(ssh.NewClient(secured, channels, requests))
	if err != nil {
		return nil, fmt.Errorf("starting SFTP: %w", err)
	}
	go func() { // The server may end SFTP, as when it is idle, and keep SSH.
		_ = client.Wait()
		conn.Close()
	}()
	return &session{client, s.root}, nil
}

func (s server) methods(secret string) ([]ssh.AuthMethod, error) {
	if s.byKey {
		signer, err := ssh.ParsePrivateKey([]byte(secret))
		if err != nil { // Its text may quote the secret.
			return nil, errors.New("the secret of sftp.keySecret is no private key in PEM without a passphrase")
		}
		return []ssh.AuthMethod{ssh.PublicKeys(signer)}, nil
	}
	// Servers with PAM often ask for the password as their one hidden question.
	answer := func(_, _ string, questions []string, shown []bool) ([]string, error) {
		switch {
		case len(questions) == 0:
			return nil, nil
		case len(questions) == 1 && !shown[0]:
			return []string{secret}, nil
		}
		return nil, errors.New("the server asks for more than a password: use sftp.keySecret")
	}
	return []ssh.AuthMethod{ssh.Password(secret), ssh.KeyboardInteractive(answer)}, nil
}
