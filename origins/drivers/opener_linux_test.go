package drivers

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"quorate/origins/driver"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestServerGetsTheSecretThatIsForIt(t *testing.T) {
	for name, start := range map[string]func(string) (*testbed.Server, error){
		"s3": testbed.S3, "sftp": testbed.SFTP, "smb": testbed.SMB,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, dir+"/file", "bytes")
			server := testbed.Start(t, start, dir)
			secret := Secret{Name: server.SecretName, File: t.TempDir() + "/secret"}
			open := func(host string) (driver.Driver, error) {
				secret.Hosts = []string{host}
				return (&Opener{Secrets: []Secret{secret}}).Open(server.Origin(name))
			}
			if _, err := open(fmt.Sprint(testbed.Host, ":", server.Port+1)); err == nil || !strings.Contains(err.Error(), server.Address) {
				t.Errorf("a secret for another port: %v", err)
			}
			d, err := open(server.Address)
			must(t, err)
			defer d.Close()
			if err := d.Check(t.Context()); !errors.Is(err, driver.ErrUnreachable) || !strings.Contains(err.Error(), "origins.secrets") {
				t.Errorf("before the secret's file is there: %v", err)
			}
			write(t, secret.File, "\ufeff"+server.Secret+"\r\n")
			if got, err := read(t.Context(), d, "file"); got != "bytes" || err != nil {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
}

// Open connects to nothing.
func TestAddressWithoutPortHasThatOfItsType(t *testing.T) {
	o := &Opener{Secrets: []Secret{{Name: "key", Hosts: []string{"nas.test:1"}}}}
	s3 := func(endpoint string) *quoratev1.Origin {
		return &quoratev1.Origin{Type: "s3", S3: &quoratev1.S3Origin{Endpoint: endpoint, SecretKeySecret: "key"}}
	}
	for origin, says := range map[*quoratev1.Origin]string{
		{Type: "sftp", Sftp: &quoratev1.SftpOrigin{Address: "nas.test", KeySecret: "key"}}:      `"nas.test:22"`,
		{Type: "sftp", Sftp: &quoratev1.SftpOrigin{Address: "nas.test", PasswordSecret: "key"}}: `"nas.test:22"`,
		{Type: "smb", Smb: &quoratev1.SmbOrigin{Address: "nas.test", PasswordSecret: "key"}}:    `"nas.test:445"`,

		s3("https://nas.test"):              `"nas.test:443"`,
		s3("http://nas.test"):               `"nas.test:80"`,
		s3("https://nas.test:1@other.test"): "s3.endpoint",
		s3("https://other.test/nas.test:1"): `"other.test:443"`,
		{Type: "ftp"}:                       "no driver",
	} {
		if _, err := o.Open(origin); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%v: got %v, want %s", origin, err, says)
		}
	}
}
