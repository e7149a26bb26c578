package testbed

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// FUSE is a read-only mount of a directory that fails as one by NFS does. The kernel caches
// nothing of it. Its methods are safe for concurrent use.
type FUSE struct {
	// Path is the mount point.
	Path string

	dir   string
	brake brake

	mu      sync.Mutex
	mounted bool
	// dismiss ends the sweeper, which unmounts unless it is told that this is done.
	dismiss func(done bool) error
}

// StartFUSE is MountFUSE for a test, at a new mount point, until the test ends. Without FUSE the
// test is skipped, or fails where CI is true.
func StartFUSE(t testing.TB, dir string) *FUSE {
	t.Helper()
	f, err := MountFUSE(dir, filepath.Join(t.TempDir(), "mount"))
	if errors.Is(err, ErrMissing) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f
}

// MountFUSE shows dir at path, which it makes. This process serves the mount.
func MountFUSE(dir, path string) (*FUSE, error) {
	if _, err := program("fusermount3", "fuse3"); err != nil {
		return nil, err
	}
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("%w: FUSE: %w", ErrMissing, err)
	}
	if err := errors.Join(device.Close(), os.MkdirAll(path, 0o755)); err != nil {
		return nil, err
	}
	f := &FUSE{Path: path, dir: dir}
	if f.dismiss, err = startSweeper(path); err != nil {
		return nil, err
	}
	if err := f.Remount(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Remount ends Vanish.
func (f *FUSE) Remount() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mounted {
		return nil
	}
	root, err := fs.NewLoopbackRoot(f.dir)
	if err != nil {
		return err
	}
	options := &fs.Options{MountOptions: fuse.MountOptions{
		Name: "testbed", Options: []string{"ro"}, DisableXAttrs: true, DisableReadDirPlus: true,
		DisabledCapabilities: fuse.CAP_PASSTHROUGH,
	}}
	server, err := fuse.NewServer(braked{fs.NewNodeFS(root, options), &f.brake}, f.Path, &options.MountOptions)
	if err != nil {
		return fmt.Errorf("mount at %s: %w", f.Path, err)
	}
	f.mounted = true
	go server.Serve() // It ends when the mount is gone and its last file is closed.
	return server.WaitMount()
}

// Vanish unmounts, which leaves an empty directory. Calls that hang go on hanging.
func (f *FUSE) Vanish() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mounted && syscall.Unmount(f.Path, syscall.MNT_DETACH) != nil { // Only root may do that.
		if out, err := exec.Command("fusermount3", "-uz", f.Path).CombinedOutput(); err != nil {
			return fmt.Errorf("unmount %s: %w: %s", f.Path, err, out)
		}
	}
	f.mounted = false
	return nil
}

// Hang has every call into the mount wait in the kernel, deaf to signals, until Resume.
func (f *FUSE) Hang() { f.brake.set(everything) }

// HangReads is Hang for the bytes of files alone.
func (f *FUSE) HangReads() { f.brake.set(reads) }

// Resume answers the calls that hang, and all that follow.
func (f *FUSE) Resume() { f.brake.set(nothing) }

// Hanging returns how many calls hang.
func (f *FUSE) Hanging() int { return int(f.brake.waiting.Load()) }

// Close resumes and unmounts.
func (f *FUSE) Close() error {
	f.Resume()
	err := f.Vanish()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dismiss != nil {
		err = errors.Join(err, f.dismiss(err == nil))
		f.dismiss = nil
	}
	return err
}

// startSweeper starts a process that unmounts when this one dies. It does so by force, as a process
// with a call that waits for its own answer can't even exit, nor close the sweeper's pipe.
func startSweeper(path string) (dismiss func(done bool) error, err error) {
	const script = `trap : TERM; echo; read word; [ "$word" ] || umount -cfl "$1" || fusermount3 -uz "$1"`
	sweeper := exec.Command("sh", "-c", script, "sh", path)
	sweeper.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	in, err := sweeper.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := sweeper.StdoutPipe()
	if err != nil {
		return nil, err
	}
	started, ended := make(chan error), make(chan error, 1)
	go func() {
		// The signal comes when the thread that started it ends, so that must be none that can hang.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := sweeper.Start()
		if err == nil {
			_, err = out.Read(make([]byte, 1)) // It has set its trap.
		}
		started <- err
		ended <- sweeper.Wait()
	}()
	return func(done bool) (err error) {
		if done {
			_, err = io.WriteString(in, "done\n")
		}
		_ = in.Close() // Wait may have done so.
		return errors.Join(err, <-ended)
	}, <-started
}
