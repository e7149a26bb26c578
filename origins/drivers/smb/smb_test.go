package smb

import (
	"os"
	"path/filepath"
	"testing"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/testbed"
)

func is(secret string) driver.Secret { return func() (string, error) { return secret, nil } }

// The root is the whole share, since Samba follows a link within a share without saying so.
func TestConformance(t *testing.T) {
	dir := t.TempDir()
	os.Mkdir(filepath.Join(dir, "root"), 0o755)
	server := testbed.Start(t, testbed.SMB, filepath.Join(dir, "root"))
	settings := server.Origin("a").Smb
	drivertest.Run(t, drivertest.Subject{
		Dir:  filepath.Join(dir, "root"),
		Open: func() (driver.Driver, error) { return New(settings, is(server.Secret)) },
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
