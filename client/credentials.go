package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
)

// tlsFromFiles is mutual TLS as members want it: the member's certificate is good for the host that was dialled, and says that it is a member.
func tlsFromFiles(caFile, certFile, keyFile string) (credentials.TransportCredentials, error) {
	for _, f := range []struct{ name, value string }{{"CAFile", caFile}, {"CertFile", certFile}, {"KeyFile", keyFile}} {
		if f.value == "" {
			return nil, fmt.Errorf("client: Options.%s: missing; CAFile, CertFile and KeyFile are given together", f.name)
		}
	}
	first, err := readRoots(caFile)
	if err != nil {
		return nil, err
	}
	pair := &pairFiles{certFile: certFile, keyFile: keyFile}
	if _, err := pair.get(nil); err != nil {
		return nil, err
	}
	var roots atomic.Pointer[x509.CertPool]
	roots.Store(first)
	return FreshTLS(func() *tls.Config {
		if now, err := readRoots(caFile); err == nil { // Else it is being replaced, and the last one stays.
			roots.Store(now)
		}
		return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots.Load(), GetClientCertificate: pair.get, VerifyConnection: mustBeMember}
	}), nil
}

func readRoots(caFile string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(caFile)
	if err != nil {
		return nil, fmt.Errorf("client: Options.CAFile: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("client: Options.CAFile: %s holds no certificate", caFile)
	}
	return roots, nil
}

// FreshTLS is TLS for gRPC clients that asks for its configuration at each connection, so that a
// program that runs for long follows when an authority is replaced.
func FreshTLS(config func() *tls.Config) credentials.TransportCredentials {
	return freshTLS{credentials.NewTLS(config()), config}
}

type freshTLS struct {
	credentials.TransportCredentials
	config func() *tls.Config
}

func (f freshTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(f.config()).ClientHandshake(ctx, authority, conn)
}

func (f freshTLS) Clone() credentials.TransportCredentials { return FreshTLS(f.config) }

// mustBeMember refuses a server whose certificate is not that of a member, spiffe://SITE/member/ID: a person's is of the same authority.
func mustBeMember(state tls.ConnectionState) error {
	for _, uri := range state.PeerCertificates[0].URIs {
		if uri.Scheme == "spiffe" && strings.HasPrefix(uri.Path, "/member/") {
			return nil
		}
	}
	return errors.New("client: the server's certificate is not that of a member")
}

// pairFiles is a certificate with its key, which are read again when a file has changed.
type pairFiles struct {
	certFile, keyFile string

	mu     sync.Mutex
	pair   *tls.Certificate
	stamps [2]time.Time
}

// get implements tls.Config.GetClientCertificate. While the files can't be read, or don't fit together because only one has been replaced yet, the pair
// that was read last stays in use.
func (p *pairFiles) get(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	stamps, err := p.look()
	if err == nil && (p.pair == nil || stamps != p.stamps) {
		var pair tls.Certificate
		if pair, err = tls.LoadX509KeyPair(p.certFile, p.keyFile); err == nil {
			p.pair, p.stamps = &pair, stamps
		}
	}
	if p.pair == nil {
		return nil, fmt.Errorf("client: Options.CertFile, KeyFile: %w", err)
	}
	return p.pair, nil
}

func (p *pairFiles) look() (stamps [2]time.Time, err error) {
	for i, file := range []string{p.certFile, p.keyFile} {
		info, err := os.Stat(file)
		if err != nil {
			return stamps, err
		}
		stamps[i] = info.ModTime()
	}
	return stamps, nil
}
