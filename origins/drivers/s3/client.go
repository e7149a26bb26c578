package s3

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"quorate/origins/driver"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// idleConnections are kept for the next requests: four for each of 16 readers.
	idleConnections = 64
	idleTimeout     = 90 * time.Second
	// connectTimeout bounds a connection that is still being made when its caller has gone.
	connectTimeout = 15 * time.Second
	listPage       = 1000
	copyBytes      = 128 << 10
)

// New returns the driver, without connecting. The secret is the secret key; a public bucket has none.
func New(settings *quoratev1.S3Origin, secret driver.Secret) (driver.Driver, error) {
	endpoint, err := url.Parse(settings.GetEndpoint())
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" ||
		!strings.EqualFold(strings.TrimSuffix(settings.GetEndpoint(), "/"), endpoint.Scheme+"://"+endpoint.Host) {
		return nil, errors.New("s3.endpoint: give https://HOST[:PORT] or http://HOST[:PORT]")
	}
	b := &bucket{name: settings.GetBucket(), prefix: strings.Trim(settings.GetPrefix(), "/")}
	if err := s3utils.CheckValidBucketName(b.name); err != nil {
		return nil, fmt.Errorf("s3.bucket: %w", err)
	}
	if err := driver.CheckPath(b.prefix); err != nil {
		return nil, fmt.Errorf("s3.prefix: %s", err.Error())
	}
	if b.transport, err = newTransport(settings.GetAuthority()); err != nil {
		return nil, err
	}
	keys := credentials.NewStatic("", "", "", credentials.SignatureAnonymous)
	if settings.GetAccessKey() != "" {
		if secret == nil {
			return nil, errors.New("s3.secretKeySecret: give one with accessKey, or neither for a public bucket")
		}
		keys = credentials.New(key{settings.GetAccessKey(), secret})
	}
	b.client.Client, err = minio.New(endpoint.Host, &minio.Options{
		Creds: keys, Secure: endpoint.Scheme == "https", Transport: once{b.transport}, MaxRetries: 1,
		Region: cmp.Or(settings.GetRegion(), "us-east-1"),
	})
	if err != nil {
		return nil, fmt.Errorf("s3.endpoint: %w", err)
	}
	b.client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	b.open, b.close = context.WithCancel(context.Background())
	return b, nil
}

func newTransport(authority string) (*http.Transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if authority != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(authority)) {
			return nil, errors.New("s3.authority has no certificate: give PEM, or nothing to trust the system's authorities")
		}
	}
	return &http.Transport{
		DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: connectTimeout,
		MaxIdleConnsPerHost: idleConnections,
		IdleConnTimeout:     idleTimeout,
		DisableCompression:  true, // An object with Content-Encoding is read as it is stored.
	}, nil
}

// key asks for the secret at every request, as S3 has no login.
type key struct {
	access string
	secret driver.Secret
}

func (key) IsExpired() bool { return true }

func (k key) Retrieve() (credentials.Value, error) {
	secret, err := k.secret()
	if err == nil && secret == "" { // The library would go on without signing.
		err = errors.New("the secret of s3.secretKeySecret is empty")
	}
	return credentials.Value{AccessKeyID: k.access, SecretAccessKey: secret, SignerType: credentials.SignatureV4}, err
}

func (k key) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return k.Retrieve()
}
