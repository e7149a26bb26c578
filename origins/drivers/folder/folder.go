// Package folder reads a directory of this machine through os.Root. It is what the drivers local
// and mounted have in common.
//
// Each call opens the root anew and has it judged, so a root that is removed, replaced, unmounted
// or linked elsewhere is noticed by the next call, and an idle driver keeps no mount busy.
package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"quorate/origins/driver"
)

// Guard says what of this machine an origin may read. Its methods may call into the kernel.
type Guard interface {
	// Root judges the root that was opened, by its path without links.
	Root(resolved string) error
	// File judges a file that was opened for reading.
	File(fs.FileInfo) error
}

// Config describes a directory.
type Config struct {
	// Path is absolute.
	Path string
	// Guard may be nil, which allows all.
	Guard Guard
	// Calls is how many calls may be in the kernel at once.
	Calls int
	// Mounted says that a server is behind it. Then the root must hold Marker, or be a mount point
	// if that is empty.
	Mounted bool
	Marker  string
}

// Driver is a driver.Driver.
type Driver struct {
	config Config
	gate   *gate
}

// New makes a driver, without any I/O.
func New(config Config) *Driver { return &Driver{config: config, gate: newGate(config.Calls)} }

// root is the opened and judged root.
type root struct {
	*os.Root
	dir      *os.File
	info     fs.FileInfo
	resolved string
}

func (r *root) close() {
	if r.dir != nil {
		_ = r.dir.Close()
	}
	_ = r.Close()
}

// onlyDirectory returns a name by which nothing else is opened: a FIFO would wait for a writer.
func onlyDirectory(name string) string { return name + string(filepath.Separator) + "." }

func (d *Driver) openRoot() (*root, error) {
	opened, err := os.OpenRoot(onlyDirectory(d.config.Path))
	if err != nil {
		return nil, d.away(err)
	}
	r := &root{Root: opened}
	if err := d.judge(r); err != nil {
		r.close()
		return nil, d.away(err)
	}
	return r, nil
}

func (d *Driver) judge(r *root) (err error) {
	if r.dir, err = r.Open("."); err != nil {
		return err
	}
	if r.info, err = r.dir.Stat(); err != nil {
		return err
	}
	if r.resolved, err = d.resolve(r); err != nil {
		return err
	}
	if d.config.Guard != nil {
		if err := d.config.Guard.Root(r.resolved); err != nil {
			return err
		}
	}
	switch {
	case !d.config.Mounted:
	case d.config.Marker != "":
		if _, err := r.Lstat(d.config.Marker); err != nil {
			return fmt.Errorf("it is not mounted, as its marker %q is not there: %w", d.config.Marker, cause(err))
		}
	case !isMountPoint(r):
		return errors.New("it is no mount point: mount it, or name a file in it as nfs.marker")
	}
	return nil
}

// resolve returns where the root is. The kernel's word is best, as no change of a link can fool it.
func (d *Driver) resolve(r *root) (string, error) {
	if resolved, ok := pathOf(r.dir); ok {
		return resolved, nil
	}
	resolved, err := filepath.EvalSymlinks(d.config.Path)
	if err != nil {
		return "", err
	}
	now, err := os.Stat(resolved)
	if err == nil && !os.SameFile(now, r.info) {
		err = errReplaced
	}
	return resolved, err
}

var errReplaced = errors.New("it was replaced during the call")

// stillThere is asked before anything is called missing: a root that goes away is emptied first.
func (d *Driver) stillThere(r *root) error {
	now, err := d.openRoot()
	if err != nil {
		return err
	}
	defer now.close()
	if !os.SameFile(now.info, r.info) {
		return d.away(errReplaced)
	}
	return nil
}

// within checks a path, and does work on it in the root. The work's errors have their class.
func (d *Driver) within(ctx context.Context, path string, work func(c *call, r *root, name string) error) error {
	if err := driver.CheckPath(path); err != nil {
		return err
	}
	return d.gate.run(ctx, func(c *call) error {
		r, err := d.openRoot()
		if err != nil {
			return err
		}
		defer r.close()
		if err := c.next(); err != nil {
			return err
		}
		err = work(c, r, filepath.Join(".", filepath.FromSlash(path)))
		if errors.Is(err, driver.ErrNotFound) || errors.Is(err, driver.ErrChanged) {
			if away := d.stillThere(r); away != nil {
				return away
			}
		}
		return err
	})
}

// Stat implements driver.Driver.
func (d *Driver) Stat(ctx context.Context, path string) (driver.Entry, error) {
	_, info, err := d.Locate(ctx, path)
	if err != nil {
		return driver.Entry{}, err
	}
	_, name := driver.Split(path)
	return d.entry(name, info), nil
}

// Locate is Stat in the terms of this machine: it returns an absolute name, and what is there.
func (d *Driver) Locate(ctx context.Context, path string) (string, fs.FileInfo, error) {
	var absolute string
	var info fs.FileInfo
	if err := d.within(ctx, path, func(_ *call, r *root, name string) (err error) {
		absolute = filepath.Join(r.resolved, name)
		info, err = d.stat(r, name)
		return err
	}); err != nil {
		return "", nil, err
	}
	return absolute, info, nil
}

func (d *Driver) stat(r *root, name string) (fs.FileInfo, error) {
	info, err := r.Stat(name)
	if err != nil {
		return nil, d.classify(name, err)
	}
	if !known(info) {
		return nil, fmt.Errorf("%w: %q is no regular file or directory", driver.ErrDenied, name)
	}
	return info, nil
}

func known(info fs.FileInfo) bool { return info.IsDir() || info.Mode().IsRegular() }

func (d *Driver) entry(name string, info fs.FileInfo) driver.Entry {
	e := driver.Entry{Name: name, Directory: info.IsDir(), Version: driver.Version{Modified: info.ModTime()}}
	if e.Directory {
		return e
	}
	e.Size = info.Size()
	// Unlike the time of modification, no program can set the time of change back.
	if inode, changed, ok := identity(info); ok {
		if d.config.Mounted {
			inode = 0 // Some clients make the numbers up, and forget them.
		}
		e.Tag = fmt.Sprintf("%x-%x", inode, changed)
	}
	return e
}

// Check implements driver.Driver.
func (d *Driver) Check(ctx context.Context) error {
	return d.within(ctx, "", func(_ *call, r *root, _ string) error {
		if d.config.Mounted {
			if err := askServer(r.dir); err != nil {
				return d.away(err)
			}
		}
		if _, err := r.dir.Readdirnames(1); err != nil && !errors.Is(err, io.EOF) {
			return d.away(err)
		}
		return nil
	})
}

// Close implements driver.Driver. A call that hangs in the kernel is left to it.
func (d *Driver) Close() error {
	d.gate.close()
	return nil
}

// away is the error of a root that can't be used.
func (d *Driver) away(err error) error {
	return fmt.Errorf("%w: the directory %q: %w", driver.ErrUnreachable, d.config.Path, cause(err))
}

// cause leaves out the name of the system call, and the path.
func cause(err error) error {
	if e, ok := err.(*fs.PathError); ok { //nolint:errorlint // What wraps one has more to say.
		return e.Err
	}
	return err
}

// classify gives an error of the kernel about a name in the root its class.
func (d *Driver) classify(name string, err error) error {
	class := driver.ErrUnreachable
	errno, fromKernel := errors.AsType[syscall.Errno](err)
	switch {
	case errors.Is(err, fs.ErrNotExist), errno == syscall.ENOTDIR, errno == syscall.ENAMETOOLONG:
		class = driver.ErrNotFound
	case !fromKernel, errors.Is(err, fs.ErrPermission), errno == syscall.ELOOP, errno == syscall.ENXIO:
		class = driver.ErrDenied // The first is how os.Root refuses what leads out of it.
	case errno == syscall.EAGAIN, errno == syscall.EBUSY, errno == syscall.EMFILE, errno == syscall.ENFILE:
		class = driver.ErrBusy
	case errno == syscall.EIO && !d.config.Mounted: // A soft mount says so when its server is away.
		class = driver.ErrCorrupt
	}
	return fmt.Errorf("%w: %q: %w", class, name, cause(err))
}
