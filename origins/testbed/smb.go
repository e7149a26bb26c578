package testbed

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// Share is the share of an SMB server.
const Share = "files"

// SMB serves a directory by Samba, signed and for reading.
func SMB(dir string) (*Server, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	return Samba(fmt.Sprintf(smbConfig, Share, dir))
}

const smbConfig = `[global]
server signing = mandatory
[%s]
path = %s
`

// smbOverrides keep a server to its port and directory.
const smbOverrides = `
[global]
server role = standalone server
netbios name = testbed
interfaces = %s
bind interfaces only = yes
smb ports = %d
disable netbios = yes
multicast dns register = no
load printers = no
printcap name = /dev/null
disable spoolss = yes
usershare path =
logging = file
log file = %[3]s/log
passdb backend = tdbsam:%[3]s/passdb.tdb
private dir = %[3]s
binddns dir = %[3]s
lock directory = %[3]s
state directory = %[3]s
cache directory = %[3]s
pid directory = %[3]s
ncalrpc dir = %[3]s/ncalrpc
`

// Samba runs smbd with the text of an smb.conf, of which it overrides where the server listens and
// keeps its state. Its one user is root, with a password of this server alone. Origin names Share.
func Samba(conf string) (*Server, error) {
	smbd, err := program("smbd", "samba")
	if err != nil {
		return nil, err
	}
	pdbedit, err := program("pdbedit", "samba")
	if err != nil {
		return nil, err
	}
	if os.Getuid() != 0 {
		return nil, fmt.Errorf("%w: the rights of root, which smbd needs", ErrMissing)
	}
	return start(func(s *Server) error {
		s.User, s.Secret = "root", rand.Text()
		file := s.file("smb.conf")
		s.command = []string{
			smbd, "--foreground", "--no-process-group", "--debug-stdout", "--configfile", file, "--log-basename", s.state,
		}
		s.origin = &quoratev1.Origin{Type: "smb", Smb: &quoratev1.SmbOrigin{
			Address: s.Address, Share: Share, User: s.User, PasswordSecret: s.SecretName,
		}}
		// Others must get to the sockets in it when smbd acts for them; the secrets have modes of their own.
		if err := os.Chmod(s.state, 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, fmt.Appendf([]byte(conf), smbOverrides, Host, s.Port, s.state), 0o600); err != nil {
			return err
		}
		add := exec.Command(pdbedit, "--configfile", file, "--create", "--user", s.User, "--password-from-stdin")
		add.Stdin = strings.NewReader(strings.Repeat(s.Secret+"\n", 2))
		if out, err := add.CombinedOutput(); err != nil {
			return fmt.Errorf("pdbedit: %w: %s", err, out)
		}
		return nil
	})
}

// SMBClient returns smbclient, not yet started, which logs in to a share of a Samba server and runs
// commands such as "recurse; prompt; mget *".
func (s *Server) SMBClient(share, commands string) (*exec.Cmd, error) {
	smbclient, err := program("smbclient", "smbclient")
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(smbclient, "//"+Host+"/"+share, "--port", fmt.Sprint(s.Port),
		"--configfile", s.file("smb.conf"), "--user", s.User, "--command", commands)
	cmd.Env = append(os.Environ(), "PASSWD_FILE="+s.SecretFile)
	return cmd, nil
}
