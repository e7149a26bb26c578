// Package smb is the driver for shares of Windows and Samba: SMB 2.1 or later, signed, with a
// password (NTLMv2). It follows neither links nor DFS referrals. Package pool keeps its connections.
package smb

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	smb2 "github.com/cloudsoda/go-smb2"

	"quorate/origins/driver"
	"quorate/origins/drivers/pool"
	quoratev1 "quorate/proto/quorate/v1"
)

// credits is how many requests of 64 KiB may be under way on a connection, if the server agrees.
const credits = 512

// New returns the driver, without connecting. The secret is the password.
func New(settings *quoratev1.SmbOrigin, secret driver.Secret) (driver.Driver, error) {
	if secret == nil || settings.GetUser() == "" {
		return nil, errors.New("smb: give user and passwordSecret, since a guest can't sign")
	}
	if share := settings.GetShare(); share == "" || strings.ContainsAny(share, `/\`) {
		return nil, fmt.Errorf("smb.share: %q is not one name: give the directory in it as smb.path", share)
	}
	s := server{
		address: pool.WithPort(settings.GetAddress(), "445"), share: settings.GetShare(),
		root: strings.Trim(settings.GetPath(), "/"), user: settings.GetUser(), domain: settings.GetDomain(),
	}
	if err := driver.CheckPath(s.root); err != nil {
		return nil, fmt.Errorf("smb.path: %s", err.Error())
	}
	return pool.New(pool.Config{
		Address: s.address, Connections: int(settings.GetConnections()), Secret: secret, Login: s.login,
	}), nil
}

type server struct{ address, share, root, user, domain string }

// login binds all requests to the context of the connection. The library shares one buffer among
// requests, so cancelling a single one while it is sent would garble the next.
func (s server) login(ctx context.Context, conn net.Conn, password string) (pool.Session, error) {
	dialer := smb2.Dialer{
		MaxCreditBalance: credits,
		Negotiator:       smb2.Negotiator{RequireMessageSigning: true},
		Initiator:        &smb2.NTLMInitiator{User: s.user, Password: password, Domain: s.domain},
	}
	host, _, _ := net.SplitHostPort(s.address)
	guarded := &guard{Conn: conn}
	user, err := dialer.DialConn(ctx, guarded, host)
	if refusal := guarded.refusal.Load(); refusal != nil {
		return nil, *refusal
	}
	if err != nil {
		return nil, err
	}
	user = user.WithContext(ctx)
	// The mapping also keeps a colon in a name from opening a stream of another file.
	share, err := user.Mount(s.share, smb2.WithMapPosix())
	switch {
	case status(err) == statusBadNetworkName:
		return nil, fmt.Errorf("the server has no share %q, or its directory is missing", s.share)
	case status(err) == statusPathNotCovered:
		return nil, fmt.Errorf("the share %q %s", s.share, isDFS)
	case err != nil:
		return nil, fmt.Errorf("the share %q: %w", s.share, err)
	}
	return &session{user: user, share: share.WithContext(ctx), root: s.root}, nil
}
