package sftp

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/testbed"
)

func is(secret string) driver.Secret { return func() (string, error) { return secret, nil } }

func TestConformance(t *testing.T) {
	dir := t.TempDir()
	os.Mkdir(filepath.Join(dir, "root"), 0o755)
	server := testbed.Start(t, testbed.SFTP, dir)
	settings := server.Origin("a").Sftp
	settings.Path += "/root"
	drivertest.Run(t, drivertest.Subject{
		Dir:  filepath.Join(dir, "root"),
		Open: func() (driver.Driver, error) { return New(settings, is(server.Secret)) },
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
