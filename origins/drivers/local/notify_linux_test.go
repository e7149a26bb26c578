package local_test

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"quorate/origins/driver"
	"quorate/origins/drivers/local"
	"quorate/testkit"
)

// watching is a Notify, which waits until each path that it tells is taken.
type watching struct {
	*testing.T
	driver *local.Driver
	paths  chan string
	ended  chan error
}

func watch(t *testing.T, root, dir string) *watching {
	w := &watching{t, local.New(root, nil), make(chan string), make(chan error, 1)}
	ctx := t.Context()
	tell := func(path string) {
		select {
		case w.paths <- path:
		case <-ctx.Done():
		}
	}
	go func() { w.ended <- w.driver.Notify(ctx, dir, func() { tell("(ready)") }, tell) }()
	w.until("(ready)")
	return w
}

// until returns the paths that are told before one.
func (w *watching) until(want string) (before []string) {
	w.Helper()
	for patience := time.After(testkit.Patience); ; {
		select {
		case path := <-w.paths:
			if path == want {
				return before
			}
			before = append(before, path)
		case err := <-w.ended:
			w.Fatalf("the watch ended before it told %q: %v", want, err)
		case <-patience:
			w.Fatalf("%q was not told", want)
		}
	}
}

func (w *watching) end() error {
	for patience := time.After(testkit.Patience); ; {
		select {
		case <-w.paths:
		case err := <-w.ended:
			return err
		case <-patience:
			return context.DeadlineExceeded
		}
	}
}

func TestMovedDirectoryIsWatchedByItsNewName(t *testing.T) {
	root := t.TempDir()
	write(t, root+"/a/deep/file", "")
	w := watch(t, root, "")
	must(t, os.Rename(root+"/a", root+"/b"))
	w.until("b")
	write(t, root+"/b/deep/new", "")
	w.until("b/deep/new")
}

func TestNamesOutsideTheRootAreNotTold(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	write(t, root+"/leaving/deep/file", "")
	must(t, os.Symlink(outside, root+"/early"))
	w := watch(t, root, "")
	must(t, os.Symlink(outside, root+"/late"))
	must(t, os.Rename(root+"/leaving", outside+"/left"))
	w.until("leaving")
	write(t, outside+"/secret", "")
	write(t, outside+"/left/deep/secret", "")
	write(t, root+"/secret\n", "")
	write(t, root+"/last", "")
	if told := strings.Join(w.until("last"), " "); strings.Contains(told, "secret") {
		t.Errorf("told %q", told)
	}
	if err := w.driver.Notify(t.Context(), "early", func() {}, func(string) {}); !errors.Is(err, driver.ErrDenied) {
		t.Errorf("a watch of a link out of the root: %v", err)
	}
}

func TestOverflowTellsTheDirectoryAndGoesOn(t *testing.T) {
	setting, err := os.ReadFile("/proc/sys/fs/inotify/max_queued_events")
	must(t, err)
	queue, err := strconv.Atoi(strings.TrimSpace(string(setting)))
	must(t, err)
	root := t.TempDir()
	files := []string{root + "/dir/a", root + "/dir/b"} // The kernel joins events that repeat.
	write(t, files[0], "")
	write(t, files[1], "")
	w := watch(t, root, "dir")
	for i := range queue + 4096 { // The watcher has read up to that many.
		must(t, os.Chmod(files[i%2], 0o644))
	}
	must(t, os.Mkdir(root+"/dir/unseen", 0o755))
	w.until("dir")
	write(t, root+"/dir/unseen/file", "")
	w.until("dir/unseen/file")
}

func TestWatchFollowsItsPath(t *testing.T) {
	top := t.TempDir()
	write(t, top+"/v1/dir/file", "")
	write(t, top+"/v2/dir/file", "")
	must(t, os.Symlink("v1", top+"/root"))
	w := watch(t, top+"/root", "dir")
	must(t, os.Symlink("v2", top+"/next"))
	must(t, os.Rename(top+"/next", top+"/root"))
	w.until("dir")
	write(t, top+"/v2/dir/new", "")
	w.until("dir/new")
	must(t, os.RemoveAll(top+"/v2/dir"))
	if err := w.end(); !errors.Is(err, driver.ErrNotFound) {
		t.Errorf("a watch of a directory that is removed: %v", err)
	}
}

func TestCloseEndsWatch(t *testing.T) {
	w := watch(t, t.TempDir(), "")
	must(t, w.driver.Close())
	if err := w.end(); !errors.Is(err, driver.ErrUnreachable) {
		t.Errorf("got %v", err)
	}
}
