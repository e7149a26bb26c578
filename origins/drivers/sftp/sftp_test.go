package sftp

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestConformance(t *testing.T) {
	dir := t.TempDir()
	os.Mkdir(filepath.Join(dir, "root"), 0o755)
	server := testbed.Start(t, testbed.SFTP, dir)
	settings := server.Origin("a").Sftp
	settings.Path += "/root"
	drivertest.Run(t, drivertest.Subject{
		Dir:  filepath.Join(dir, "root"),
		Open: func() (driver.Driver, error) { return New(settings, drivertest.Secret(server.Secret)) },
		Stop: server.Kill, Start: func() { must(t, server.Restart()) },
		Hang: server.Pause, Resume: server.Resume,
		Secrets: []string{server.Secret}, Clock: time.Second,
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, settings *quoratev1.SftpOrigin, secret string) driver.Driver {
	t.Helper()
	d, err := New(settings, drivertest.Secret(secret))
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// holding returns a directory with one file.
func holding(t *testing.T, name, content string) string {
	dir := t.TempDir()
	must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
	must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
	return dir
}

func TestLimitOfConnections(t *testing.T) {
	content := strings.Repeat("0123456789", 7_000)
	server := testbed.Start(t, testbed.SFTP, holding(t, "a", content))
	settings := server.Origin("a").Sftp
	settings.Connections = 2
	drivertest.KeepsTo(t, open(t, settings, server.Secret), 2, server.Connections, "a", content)
}

func newSigner(t *testing.T, key any) ssh.Signer {
	if key == nil {
		_, key, _ = ed25519.GenerateKey(nil)
	}
	signer, err := ssh.NewSignerFromKey(key)
	must(t, err)
	return signer
}

func TestChangedHostKeyIsRefused(t *testing.T) {
	server := testbed.Start(t, testbed.SFTP, t.TempDir())
	for why, key := range map[string]any{"the server has ssh-ed25519 SHA256:": nil, "none of a type": testkit.RSAKey(t, 2048)} {
		settings := server.Origin("a").Sftp
		settings.KnownHosts = []string{knownhosts.Line([]string{server.Address}, newSigner(t, key).PublicKey())}
		err := open(t, settings, server.Secret).Check(t.Context())
		drivertest.Fails(t, err, driver.ErrUnreachable, "the host key has changed")
		drivertest.Fails(t, err, driver.ErrUnreachable, why)
	}
	if strings.Contains(server.Log(), "Accepted") {
		t.Error("the driver logged in")
	}
}

func TestWrongKey(t *testing.T) {
	server := testbed.Start(t, testbed.SFTP, t.TempDir())
	_, key, _ := ed25519.GenerateKey(nil)
	block, err := ssh.MarshalPrivateKey(key, "")
	must(t, err)
	for secret, why := range map[string]string{
		string(pem.EncodeToMemory(block)): "unable to authenticate",
		"hunter2":                         "no private key",
		"-----BEGIN hunter2-----\nAAAA\n-----END hunter2-----": "no private key",
	} {
		_, err := open(t, server.Origin("a").Sftp, secret).Stat(t.Context(), "a")
		drivertest.Fails(t, err, driver.ErrUnreachable, why, "hunter2", "PRIVATE")
	}
}

func TestRootMayBeALink(t *testing.T) {
	dir := holding(t, "v1/a", "first")
	must(t, errors.Join(os.Symlink("v1", dir+"/current"), os.Symlink("a", dir+"/v1/b")))
	server := testbed.Start(t, testbed.SFTP, dir+"/current")
	drivertest.Reads(t, open(t, server.Origin("a").Sftp, server.Secret), "b", "first")
}

// serve runs a server in this process, since OpenSSH knows no passwords but the machine's. Like
// rclone's, it resolves no links when it is asked for a real path.
func serve(t *testing.T, dir string, config *ssh.ServerConfig) *quoratev1.SftpOrigin {
	host := newSigner(t, nil)
	config.AddHostKey(host)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	handle := func(conn net.Conn) {
		defer conn.Close()
		_, channels, requests, err := ssh.NewServerConn(conn, config)
		if err != nil {
			return
		}
		go ssh.DiscardRequests(requests)
		for offer := range channels {
			channel, requests, _ := offer.Accept()
			(<-requests).Reply(true, nil)
			server, _ := sftp.NewServer(channel, sftp.ReadOnly())
			server.Serve()
		}
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go handle(conn)
		}
	}()
	address := listener.Addr().String()
	return &quoratev1.SftpOrigin{
		Address: address, Path: dir, User: "plant", PasswordSecret: "password",
		KnownHosts: []string{knownhosts.Line([]string{address}, host.PublicKey())},
	}
}

func accept(password string) (*ssh.Permissions, error) {
	if password != "hunter2" {
		return nil, errors.New("wrong")
	}
	return nil, nil
}

func byPassword() *ssh.ServerConfig {
	return &ssh.ServerConfig{PasswordCallback: func(_ ssh.ConnMetadata, p []byte) (*ssh.Permissions, error) { return accept(string(p)) }}
}

func TestPassword(t *testing.T) {
	byQuestion := &ssh.ServerConfig{
		KeyboardInteractiveCallback: func(_ ssh.ConnMetadata, ask ssh.KeyboardInteractiveChallenge) (*ssh.Permissions, error) {
			answers, _ := ask("", "", []string{"Password:"}, []bool{false})
			return accept(strings.Join(answers, ""))
		},
	}
	for _, config := range []*ssh.ServerConfig{byPassword(), byQuestion} {
		settings := serve(t, holding(t, "a", "recipe"), config)
		drivertest.Reads(t, open(t, settings, "hunter2"), "a", "recipe")
		_, err := open(t, settings, "hunter3").Stat(t.Context(), "a")
		drivertest.Fails(t, err, driver.ErrUnreachable, "unable to authenticate", "hunter")
	}
}

func TestLinksAreDeniedWhereTheServerResolvesNone(t *testing.T) {
	dir := holding(t, "outside/key", "private")
	must(t, errors.Join(os.Mkdir(dir+"/served", 0o755), os.Symlink("../outside", dir+"/served/link")))
	d := open(t, serve(t, dir+"/served", byPassword()), "hunter2")
	_, err := drivertest.ReadFile(t, d, "link/key")
	drivertest.Fails(t, err, driver.ErrDenied, "link")
	drivertest.Lists(t, d, "")
}

func TestKnownHosts(t *testing.T) {
	key := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(newSigner(t, nil).PublicKey())))
	for _, c := range []struct{ address, lines, refusal string }{
		{"nas:22", "# nas:22 SSH-2.0\n\nother,NAS KEY", ""},
		{"nas:2022", "[nas]:2022 KEY", ""},
		{"[::1]:2022", "[::1]:2022 KEY", ""},
		{"nas:2022", knownhosts.HashHostname("[nas]:2022") + " KEY", ""},
		{"nas1.plant:22", "nas?.* KEY", ""},
		{"nas:2022", "nas KEY", "no key for [nas]:2022"},
		{"nas:22", knownhosts.HashHostname("other") + " KEY", "no key for nas"},
		{"nas:22", "*,!nas KEY", "no key"},
		{"nas:22", "nas KEY\n@revoked * KEY", "no key"},
		{"nas:22", "", "no key"},
		{"nas:22", "@cert-authority nas KEY", "knownHosts[0] has a marker"},
		{"nas:22", "nas ssh-ed25519 AAAA", "knownHosts[0] is no line"},
	} {
		keys, err := knownKeys([]string{strings.ReplaceAll(c.lines, "KEY", key)}, c.address)
		if c.refusal == "" && len(keys) != 1 || c.refusal != "" && !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%+v: %d keys, %v", c, len(keys), err)
		}
	}
}

func FuzzKnownHosts(f *testing.F) {
	const key = " ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"
	f.Add("[n*]:23,!x"+key, "nas:23")
	f.Add("|1|AAAA|AAAA"+key, "nas:22")
	f.Fuzz(func(t *testing.T, line, address string) {
		if keys, err := knownKeys([]string{line}, address); err == nil && len(keys.algorithms()) == 0 {
			t.Error("no algorithms, which the library takes for all")
		}
	})
}
