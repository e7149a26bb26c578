package testbed

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"

	quoratev1 "quorate/proto/quorate/v1"
)

const sshdConfig = `ListenAddress %s
HostKey %[2]s/ed25519
HostKey %[2]s/ecdsa
AuthorizedKeysFile %[2]s/authorized_keys
AllowUsers %s
AuthenticationMethods publickey
PermitRootLogin prohibit-password
PidFile none
StrictModes no
UsePAM no
MaxStartups 200
DisableForwarding yes
PermitTTY no
PermitUserRC no
Subsystem sftp internal-sftp
ForceCommand internal-sftp -R
`

// SFTP serves a directory by OpenSSH, to the present user with a key: passwords would have to be the
// machine's. The server has two host keys, and Origin knows the one that clients prefer less.
func SFTP(dir string) (*Server, error) {
	sshd, err := program("sshd", "openssh-server")
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat("/run/sshd"); err != nil && os.Getuid() == 0 {
		return nil, fmt.Errorf("%w: /run/sshd, which sshd needs as root: run make origin-servers", ErrMissing)
	}
	me, err := user.Current()
	if err != nil {
		return nil, err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	return start(func(s *Server) error {
		host, err1 := newKey(false)
		otherHost, err2 := newKey(true)
		client, err3 := newKey(false)
		if err := errors.Join(err1, err2, err3); err != nil {
			return err
		}
		s.User, s.Secret = me.Username, string(client.private)
		s.command = []string{sshd, "-D", "-e", "-f", s.file("sshd_config")}
		s.origin = &quoratev1.Origin{Type: "sftp", Sftp: &quoratev1.SftpOrigin{
			Address: s.Address, Path: dir, User: s.User, KeySecret: s.SecretName,
			KnownHosts: []string{knownhosts.Line([]string{s.Address}, host.public)},
		}}
		return errors.Join(
			os.WriteFile(s.file("ed25519"), host.private, 0o600),
			os.WriteFile(s.file("ecdsa"), otherHost.private, 0o600),
			os.WriteFile(s.file("authorized_keys"), ssh.MarshalAuthorizedKey(client.public), 0o600),
			os.WriteFile(s.file("sshd_config"), fmt.Appendf(nil, sshdConfig, s.Address, s.state, s.User), 0o600),
		)
	})
}

type keyPair struct {
	private []byte // PEM
	public  ssh.PublicKey
}

// newKey makes an ECDSA key, or else an Ed25519 key.
func newKey(nist bool) (keyPair, error) {
	var key any
	var err error
	if nist {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	} else {
		_, key, err = ed25519.GenerateKey(rand.Reader)
	}
	if err != nil {
		return keyPair{}, err
	}
	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		return keyPair{}, err
	}
	block, err := ssh.MarshalPrivateKey(key, "")
	if err != nil {
		return keyPair{}, err
	}
	return keyPair{pem.EncodeToMemory(block), signer.PublicKey()}, nil
}
