package mounted_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"go.uber.org/goleak"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/drivers/mounted"
	"quorate/origins/testbed"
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
	mount := testbed.StartFUSE(t, dir)
	drivertest.Run(t, drivertest.Subject{
		Dir:   dir,
		Open:  func() (driver.Driver, error) { return mounted.New(mount.Path, "", nil) },
		Stop:  func() { must(t, mount.Vanish()) },
		Start: func() { must(t, mount.Remount()) },
		Hang:  mount.Hang, Resume: mount.Resume,
	})
}

func open(t *testing.T, path, marker string) driver.Driver {
	t.Helper()
	d, err := mounted.New(path, marker, nil)
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// served mounts a directory that has sub/file.
func served(t *testing.T) (dir string, mount *testbed.FUSE) {
	dir = t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, "sub"), 0o755))
	must(t, os.WriteFile(filepath.Join(dir, "sub/file"), []byte("bytes"), 0o644))
	return dir, testbed.StartFUSE(t, dir)
}

func isAway(t *testing.T, d driver.Driver, says string) {
	t.Helper()
	_, stat := d.Stat(t.Context(), "absent")
	list := d.List(t.Context(), "", func(driver.Entry) error { return nil })
	for _, err := range []error{d.Check(t.Context()), stat, list} {
		if !errors.Is(err, driver.ErrUnreachable) || errors.Is(err, driver.ErrNotFound) || !strings.Contains(err.Error(), says) {
			t.Errorf("got %v, want it unreachable, with %q", err, says)
		}
	}
}

func TestDirectoryBelowMountPointNeedsMarker(t *testing.T) {
	dir, mount := served(t)
	isAway(t, open(t, mount.Path+"/sub", ""), "nfs.marker")
	d := open(t, mount.Path+"/sub", "file")
	must(t, d.Check(t.Context()))

	// What is left under the mount point is not the storage.
	must(t, mount.Vanish())
	must(t, os.Mkdir(mount.Path+"/sub", 0o755))
	must(t, os.WriteFile(mount.Path+"/sub/stray", nil, 0o644))
	isAway(t, d, `marker "file"`)
	must(t, mount.Remount())
	must(t, d.Check(t.Context()))

	// In a container a volume is a mount point whether its server is mounted or not.
	d = open(t, mount.Path, "sub/file")
	must(t, d.Check(t.Context()))
	must(t, os.Remove(dir+"/sub/file"))
	isAway(t, d, `marker "sub/file"`)
}

func TestMarkerStaysInTheRoot(t *testing.T) {
	if _, err := mounted.New("/mnt", "../etc", nil); err == nil || !strings.Contains(err.Error(), "nfs.marker") {
		t.Errorf("got %v", err)
	}
}

func TestListingOfMountThatVanishesIsNotComplete(t *testing.T) {
	_, mount := served(t)
	err := open(t, mount.Path, "").List(t.Context(), "", func(driver.Entry) error { return mount.Vanish() })
	if !errors.Is(err, driver.ErrUnreachable) {
		t.Errorf("got %v", err)
	}
}

type writer func([]byte)

func (w writer) Write(p []byte) (int, error) { w(p); return len(p), nil }

func TestCallsThatHangAreBoundedAndLeftBehind(t *testing.T) {
	_, mount := served(t)
	d := open(t, mount.Path, "")
	file, err := d.Stat(t.Context(), "sub/file")
	must(t, err)

	const callers = 5 * mounted.MaxCalls
	mount.HangReads()
	ctx, cancel := context.WithCancel(t.Context())
	var written atomic.Bool
	results := make(chan error, callers)
	for range callers {
		go func() {
			results <- d.Read(ctx, "sub/file", file.Version, 0, file.Size, writer(func([]byte) { written.Store(true) }))
		}()
	}
	testkit.Eventually(t, "all slots hang", func() bool { return mount.Hanging() >= mounted.MaxCalls })
	cancel()
	for range callers {
		if err := <-results; !errors.Is(err, context.Canceled) && !errors.Is(err, driver.ErrUnreachable) {
			t.Errorf("a read that hangs: %v", err)
		}
	}
	// These have no deadline, and would work if they were let in.
	isAway(t, d, "all 4 calls")
	if got := mount.Hanging(); got != mounted.MaxCalls {
		t.Errorf("%d calls are in the kernel", got)
	}

	mount.Resume()
	testkit.Eventually(t, "the driver works again", func() bool { return d.Check(t.Context()) == nil })
	var got bytes.Buffer
	must(t, d.Read(t.Context(), "sub/file", file.Version, 0, file.Size, &got))
	if got.String() != "bytes" || written.Load() {
		t.Errorf("read %q; a writer was used after its call: %v", &got, written.Load())
	}
}

func TestSlowClientsHoldUpNobody(t *testing.T) {
	_, mount := served(t)
	d := open(t, mount.Path, "")
	file, err := d.Stat(t.Context(), "sub/file")
	must(t, err)
	const callers = 3 * mounted.MaxCalls
	var stalled atomic.Int32
	goOn, results := make(chan struct{}), make(chan error, callers)
	for range callers {
		go func() {
			results <- d.Read(t.Context(), "sub/file", file.Version, 0, file.Size, writer(func([]byte) { stalled.Add(1); <-goOn }))
		}()
	}
	testkit.Eventually(t, "all are in their writers", func() bool { return stalled.Load() == callers })
	must(t, d.Read(t.Context(), "sub/file", file.Version, 0, file.Size, io.Discard))
	close(goOn)
	for range callers {
		must(t, <-results)
	}
}
