// Package drivers makes the driver of an origin, within what a member's own configuration allows.
// The registry is written by the group's administrators, and the files and secrets of a member are
// not theirs: an origin gets only the directories, and a host only the secrets, that the member
// lists. The packages below have one driver each.
package drivers

import (
	"fmt"

	"quorate/origins/driver"
	"quorate/origins/drivers/local"
	"quorate/origins/drivers/mounted"
	"quorate/origins/drivers/s3"
	"quorate/origins/drivers/sftp"
	"quorate/origins/drivers/smb"
	quoratev1 "quorate/proto/quorate/v1"
)

// Opener is what a member allows its origins. It is not changed once it is used.
type Opener struct {
	// Directories are those in which local and mounted origins may lie.
	Directories []string
	// Forbidden are the member's own files and directories: data, cache, keys, configuration. An
	// origin neither holds one nor lies in one. The files of Secrets are forbidden too.
	Forbidden []string
	Secrets   []Secret
}

// Open makes a driver, without any I/O. What depends on links or on the content of a secret is
// judged by each call of the driver, which is ErrUnreachable if it is refused.
func (o *Opener) Open(origin *quoratev1.Origin) (driver.Driver, error) {
	switch origin.GetType() {
	case "local":
		g, err := o.guard("local.path", origin.GetLocal().GetPath())
		if err != nil {
			return nil, err
		}
		return local.New(g.path, g), nil
	case "nfs":
		g, err := o.guard("nfs.path", origin.GetNfs().GetPath())
		if err != nil {
			return nil, err
		}
		return mounted.New(g.path, origin.GetNfs().GetMarker(), g)
	case "s3":
		return o.openS3(origin.GetS3())
	case "sftp":
		return o.openSFTP(origin.GetSftp())
	case "smb":
		return o.openSMB(origin.GetSmb())
	}
	return nil, fmt.Errorf("this member has no driver for the type %q", origin.GetType())
}

func (o *Opener) openS3(settings *quoratev1.S3Origin) (driver.Driver, error) {
	address, port, err := endpointAddress(settings.GetEndpoint())
	if err != nil {
		return nil, err
	}
	secret, err := o.secret("s3.secretKeySecret", settings.GetSecretKeySecret(), address, port)
	if err != nil {
		return nil, err
	}
	return s3.New(settings, secret)
}

func (o *Opener) openSFTP(settings *quoratev1.SftpOrigin) (driver.Driver, error) {
	field, name := "sftp.passwordSecret", settings.GetPasswordSecret()
	if settings.GetKeySecret() != "" {
		field, name = "sftp.keySecret", settings.GetKeySecret()
	}
	secret, err := o.secret(field, name, settings.GetAddress(), "22")
	if err != nil {
		return nil, err
	}
	return sftp.New(settings, secret)
}

func (o *Opener) openSMB(settings *quoratev1.SmbOrigin) (driver.Driver, error) {
	secret, err := o.secret("smb.passwordSecret", settings.GetPasswordSecret(), settings.GetAddress(), "445")
	if err != nil {
		return nil, err
	}
	return smb.New(settings, secret)
}
