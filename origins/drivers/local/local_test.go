package local_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/drivers/local"
	"quorate/testkit"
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

func write(t *testing.T, name, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(name), 0o755))
	must(t, os.WriteFile(name, []byte(text), 0o644))
}

// As cp -p and rsync do it.
func TestChangeThatKeepsSizeAndTimeIsNoticed(t *testing.T) {
	dir := t.TempDir()
	name, d := filepath.Join(dir, "file"), local.New(dir, nil)
	write(t, name, "old")
	old, err := d.Stat(t.Context(), "file")
	must(t, err)
	// The kernel's clock goes in steps.
	testkit.Eventually(t, "the version changes", func() bool {
		write(t, name, "new")
		must(t, os.Chtimes(name, old.Modified, old.Modified))
		return errors.Is(d.Read(t.Context(), "file", old.Version, 0, 3, io.Discard), driver.ErrChanged)
	})
}

func TestReplacedRootIsServed(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "root")
	d := local.New(dir, nil)
	for _, text := range []string{"first", "the second"} {
		write(t, dir+"/file", text)
		if file, err := d.Stat(t.Context(), "file"); err != nil || file.Size != int64(len(text)) {
			t.Errorf("got %+v, %v; want the size of %q", file, err, text)
		}
		// What is listed while the root goes proves no absence.
		err := d.List(t.Context(), "", func(driver.Entry) error { return os.Rename(dir, dir+text) })
		if !errors.Is(err, driver.ErrUnreachable) {
			t.Errorf("a listing of a root that went: %v", err)
		}
	}
	write(t, dir, "a file")
	if err := d.Check(t.Context()); !errors.Is(err, driver.ErrUnreachable) {
		t.Errorf("a root that is a file: %v", err)
	}
}
