package local_test

import (
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/drivers/local"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestConformance(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "root")
	must(t, os.Mkdir(dir, 0o755))
	drivertest.Run(t, drivertest.Subject{
		Dir:  dir,
		Open: func() (driver.Driver, error) { return local.New(dir, nil), nil },
	})
}
