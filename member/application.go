package member

import (
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"quorate/opcua/appcert"
	"quorate/opcua/certstore"
	"quorate/opcua/endpoint"
	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/rpc"
)

// application is what a member is as an OPC UA application, and whom it lets in.
type application struct {
	certificate      func() (chain []byte, key *rsa.PrivateKey)
	replace          func(certificate []byte, key *rsa.PrivateKey) error
	trusted          *certstore.Store // nil trusts all
	peers            *certstore.Store // what probes go by: the same lists, whatever opcua.trustAll says
	users            *login.Users
	userCertificates *certstore.Store
	group            *groupTrust
	revoked          *applicationRevocations
}

// OPCUADir is where a data directory has the certificates of OPC UA applications.
func OPCUADir(dataDir string) string { return filepath.Join(dataDir, "opcua") }

// UsersDir is where it has those of users.
func UsersDir(dataDir string) string { return filepath.Join(OPCUADir(dataDir), "users") }

// UserFile is its list of users.
func UserFile(dataDir string) string { return filepath.Join(UsersDir(dataDir), "list") }

func (p *parts) application() (*application, error) {
	s, a := p.settings, &application{revoked: &applicationRevocations{site: p.settings.Site}}
	own, err := p.applicationCertificate()
	if err != nil {
		return nil, err
	}
	own.OnReload(func(err error) {
		if err != nil {
			p.logger.Error("the changed OPC UA application certificate is refused, the one before stays in use", "error", err)
			return
		}
		p.logger.Info("the OPC UA application certificate was read again")
	})
	a.certificate, a.replace = own.Certificate, own.Replace
	a.group = openGroupTrust(trustFile(s.DataDir), p.logger)
	chain, _ := a.certificate()
	p.checkApplicationHosts(chain)
	if !s.OPCUA.TrustAll || !s.Dev {
		options := certstore.Options{
			RequireRevocationLists: s.OPCUA.RequireRevocationLists, Logger: p.logger, Shared: a.group.applications, Revoked: a.revoked.ofApplication,
		}
		if s.OPCUA.CA != "" {
			options.Authorities = []string{s.OPCUA.CA}
		}
		if a.peers, err = certstore.Open(OPCUADir(s.DataDir), options); err != nil {
			return nil, fmt.Errorf("opcua: %w", err)
		}
	}
	if !s.OPCUA.TrustAll {
		a.trusted = a.peers
	}
	if a.userCertificates, err = certstore.Open(UsersDir(s.DataDir), certstore.Options{
		Use: certstore.User, RequireRevocationLists: s.OPCUA.RequireRevocationLists, Logger: p.logger, Shared: a.group.userCertificates,
		Revoked: a.revoked.ofUser,
	}); err != nil {
		return nil, err
	}
	a.users, err = login.Open(UserFile(s.DataDir), login.Options{Roles: server.RoleNames(), Logger: p.logger, Shared: a.group.users})
	return a, err
}

func (p *parts) applicationCertificate() (*pki.Application, error) {
	s := p.settings
	if s.OPCUA.Cert == "" {
		return pki.OwnApplication(OPCUADir(s.DataDir), s.OPCUA.ApplicationURI, s.applicationHosts(), time.Now())
	}
	loaded, err := pki.LoadApplication(s.OPCUA.Cert, s.OPCUA.Key, s.OPCUA.ApplicationURI)
	if err != nil {
		return nil, fmt.Errorf("opcua.cert: %w", err)
	}
	return loaded, nil
}

// inUse looks at the files, and returns the member's certificate, with the issuers that it shows
// behind it, and the authorities of opcua.ca.
func (a *application) inUse() (chain, authorities []*x509.Certificate) {
	der, _ := a.certificate()
	chain, _ = appcert.ParseChain(der) // It was read before.
	if a.peers != nil {
		authorities = a.peers.Authorities()
	}
	return chain, authorities
}

// push lets administrators replace the certificate and change the group's trust over OPC UA. The
// services check and record what they do as if it had come by gRPC.
func (a *application) push(s *Settings, services *rpc.Server) *endpoint.Push {
	return &endpoint.Push{Replace: a.replace, Hosts: s.applicationHosts(), Trust: func(caller server.Identity, address string) (quoratev1.TrustServiceClient, error) {
		role, err := pki.ParseRole(caller.Role.String())
		if err != nil {
			return nil, err
		}
		conn, err := services.InProcess(pki.Identity{Name: caller.Name, Role: role}, address)
		return quoratev1.NewTrustServiceClient(conn), err
	}}
}

// checkApplicationHosts warns of a certificate that lacks the endpoint's host, which clients look
// for in it (Part 4 §6.1.3). It is not replaced, since other clients trust it by its thumbprint.
func (p *parts) checkApplicationHosts(chain []byte) {
	certificates, err := appcert.ParseChain(chain)
	if err != nil {
		return // It was read before.
	}
	s, c := p.settings, certificates[0]
	file, remedy := s.OPCUA.Cert, "have one issued for this host, or name one of its hosts in opcua.endpointUrl"
	if file == "" {
		file = pki.ApplicationCertificateFile(OPCUADir(s.DataDir))
		remedy = "move the file away and restart to have a new one made, which clients must trust again"
	}
	has := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		has = append(has, ip.String())
	}
	for _, host := range s.applicationHosts() {
		if c.VerifyHostname(host) != nil {
			p.logger.Warn("the OPC UA application certificate is for other hosts than the endpoint's, so clients may refuse it",
				"host", host, "certificateHosts", strings.Join(has, ","), "file", file, "remedy", remedy)
		}
	}
}

// applicationHosts are the names under which clients reach the OPC UA endpoint, for its certificate.
func (s *Settings) applicationHosts() []string {
	address, err := url.Parse(s.OPCUA.EndpointURL)
	if err != nil {
		return nil // Settings are checked before.
	}
	return []string{address.Hostname()}
}
