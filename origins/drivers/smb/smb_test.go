package smb

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	smb2 "github.com/cloudsoda/go-smb2"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/drivers/pool"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// The root is the whole share, since Samba follows a link within a share without saying so. The
// other tests speak SMB 3, whose signatures are too slow for these sizes under the race detector.
func TestConformance(t *testing.T) {
	dir := t.TempDir()
	os.Mkdir(filepath.Join(dir, "root"), 0o755)
	server := samba(t, filepath.Join(dir, "root"), "server signing = mandatory\nserver max protocol = SMB2_10", "")
	settings := server.Origin("a").Smb
	drivertest.Run(t, drivertest.Subject{
		Dir:  filepath.Join(dir, "root"),
		Open: func() (driver.Driver, error) { return New(settings, drivertest.Secret(server.Secret)) },
		Stop: server.Kill, Start: func() { must(t, server.Restart()) },
		Hang: server.Pause, Resume: server.Resume,
		Secrets: []string{server.Secret}, HidesSpecialFiles: true, EmptySpecialFiles: true, WindowsNames: true,
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, settings *quoratev1.SmbOrigin, secret string) driver.Driver {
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
	server := testbed.Start(t, testbed.SMB, holding(t, "a", content))
	settings := server.Origin("a").Smb
	settings.Connections = 2
	drivertest.KeepsTo(t, open(t, settings, server.Secret), 2, server.Connections, "a", content)
}

// samba serves a directory with more settings for the server and the share.
func samba(t *testing.T, dir, global, share string) *testbed.Server {
	return testbed.Start(t, testbed.Samba, fmt.Sprintf("[global]\n%s\n[%s]\npath = %s\n%s\n", global, testbed.Share, dir, share))
}

func TestWrongPasswordShareOrPathIsNoMissingFile(t *testing.T) {
	server := testbed.Start(t, testbed.SMB, holding(t, "in/here/a", "recipe"))
	for _, c := range []struct{ share, path, password, why string }{
		{testbed.Share, "", "hunter2", "logon is invalid"},
		{"other", "", server.Secret, `no share "other"`},
		{testbed.Share, "in/there", server.Secret, "the origin's path: not found"},
		{testbed.Share, "in/here/a", server.Secret, "is no directory"},
	} {
		settings := server.Origin("a").Smb
		settings.Share, settings.Path = c.share, c.path
		d := open(t, settings, c.password)
		drivertest.Fails(t, d.Check(t.Context()), driver.ErrUnreachable, c.why, c.password)
		_, err := d.Stat(t.Context(), "a")
		drivertest.Fails(t, err, driver.ErrUnreachable, c.why, c.password)
	}
	settings := server.Origin("a").Smb
	settings.Path = "/in/here/"
	d := open(t, settings, server.Secret)
	drivertest.Reads(t, d, "a", "recipe")
	drivertest.Lists(t, d, "", "a")
	for _, name := range []string{"b", "file:stream", "*", "?"} {
		_, err := d.Stat(t.Context(), name)
		drivertest.Fails(t, err, driver.ErrNotFound, name)
	}
}

func TestDialectsAndGuests(t *testing.T) {
	dir := holding(t, "a", "recipe")
	for _, global := range []string{"server min protocol = SMB3_11", "server smb encrypt = required"} {
		server := samba(t, dir, global, "")
		drivertest.Reads(t, open(t, server.Origin("a").Smb, server.Secret), "a", "recipe")
	}
	old := samba(t, dir, "server max protocol = SMB2_02", "")
	drivertest.Fails(t, open(t, old.Origin("a").Smb, old.Secret).Check(t.Context()), driver.ErrUnreachable, "allow SMB 2.1")
	lax := samba(t, dir, "map to guest = bad user", "guest ok = yes")
	settings := lax.Origin("a").Smb
	settings.User = "stranger"
	drivertest.Fails(t, open(t, settings, lax.Secret).Check(t.Context()), driver.ErrUnreachable, "for a guest", lax.Secret)
}

// noisy is a line that turns a word into another.
type noisy struct{ net.Conn }

func (n noisy) Read(p []byte) (int, error) {
	count, err := n.Conn.Read(p)
	copy(p, bytes.ReplaceAll(p[:count], []byte("recipe"), []byte("poison")))
	return count, err
}

func TestAnswersAreSignedThoughTheServerDoesNotInsist(t *testing.T) {
	lax := samba(t, holding(t, "a", "recipe"), "server signing = auto", "")
	s := server{address: lax.Address, share: testbed.Share, user: lax.User}
	d := pool.New(pool.Config{
		Address: lax.Address, Secret: drivertest.Secret(lax.Secret),
		Login: func(ctx context.Context, conn net.Conn, password string) (pool.Session, error) {
			return s.login(ctx, noisy{conn}, password)
		},
	})
	defer d.Close()
	got, err := drivertest.ReadFile(t, d, "a")
	if drivertest.Fails(t, err, driver.ErrUnreachable, "signature"); got != "" {
		t.Errorf("read %q", got)
	}
}

func TestDFSIsRefusedWithThatReason(t *testing.T) {
	dir := holding(t, "plain", "recipe")
	must(t, os.Symlink(`msdfs:127.0.0.1\second`, dir+"/link"))
	server := samba(t, dir, "host msdfs = yes", "msdfs root = yes")
	settings := server.Origin("a").Smb
	d := open(t, settings, server.Secret)
	drivertest.Reads(t, d, "plain", "recipe")
	drivertest.Lists(t, d, "", "plain")
	for _, path := range []string{"link", "link/a"} {
		_, err := d.Stat(t.Context(), path)
		drivertest.Fails(t, err, driver.ErrDenied, "is a DFS path")
		settings.Path = path
		drivertest.Fails(t, open(t, settings, server.Secret).Check(t.Context()), driver.ErrUnreachable, "is a DFS path")
	}
}

// stalling is a client that stops before it changes a file that it has opened.
type stalling struct {
	net.Conn
	stalled, goOn chan struct{}
}

func (s stalling) Write(p []byte) (int, error) {
	const commandSetInfo = 0x11
	if len(p) > headerBytes && p[12] == commandSetInfo {
		close(s.stalled)
		<-s.goOn
		s.Close()
	}
	return s.Conn.Write(p)
}

func TestSharingViolationIsBusy(t *testing.T) {
	server := samba(t, holding(t, "a", "recipe"), "", "read only = no")
	conn, err := net.Dial("tcp", server.Address)
	must(t, err)
	other := stalling{conn, make(chan struct{}), make(chan struct{})}
	release := sync.OnceFunc(func() { close(other.goOn) })
	defer release()
	dialer := smb2.Dialer{Initiator: &smb2.NTLMInitiator{User: server.User, Password: server.Secret}}
	user, err := dialer.DialConn(t.Context(), other, testbed.Host)
	must(t, err)
	share, err := user.Mount(testbed.Share)
	must(t, err)
	removed := make(chan error, 1)
	go func() { removed <- share.Remove("a") }() // It opens the file for itself alone.
	select {
	case <-other.stalled:
	case err := <-removed:
		t.Fatalf("the other client did not get to hold the file: %v", err)
	}

	d := open(t, server.Origin("a").Smb, server.Secret)
	_, err = drivertest.ReadFile(t, d, "a")
	drivertest.Fails(t, err, driver.ErrBusy, `"a"`)
	must(t, d.Check(t.Context()))
	release()
	testkit.Eventually(t, "the file is free", func() bool {
		got, _ := drivertest.ReadFile(t, d, "a")
		return got == "recipe"
	})
}

func TestPingIsAnswered(t *testing.T) {
	samba := testbed.Start(t, testbed.SMB, t.TempDir())
	conn, err := net.Dial("tcp", samba.Address)
	must(t, err)
	defer conn.Close()
	s, err := server{address: samba.Address, share: testbed.Share, user: samba.User}.login(t.Context(), conn, samba.Secret)
	must(t, err)
	must(t, s.Ping())
	samba.Kill()
	drivertest.Fails(t, s.Ping(), pool.ErrBroken, "")
}

func TestBadSettings(t *testing.T) {
	for field, settings := range map[string]*quoratev1.SmbOrigin{
		"user":      {Share: "a"},
		"smb.share": {User: "u", Share: `a\b`},
		"smb.path":  {User: "u", Share: "a", Path: "../b"},
	} {
		if _, err := New(settings, drivertest.Secret("")); !strings.Contains(fmt.Sprint(err), field) {
			t.Errorf("%s: %v", field, err)
		}
	}
}

func FuzzJudge(f *testing.F) {
	f.Add(append([]byte("\xfeSMB"), make([]byte, 70)...))
	f.Fuzz(func(t *testing.T, message []byte) {
		if loggedIn, err := judge(message); loggedIn && (err != nil || message[headerBytes+2]&guestOrAnonymous != 0) {
			t.Error("a guest is logged in")
		}
	})
}
