package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"

	"quorate/origins/driver"
)

// lookEvery is how often a watch makes sure that its path still leads to the directory that it
// watches. The kernel tells nothing of a parent that is renamed, or a link that is changed.
const lookEvery = time.Second

// errLost means that a watch must begin again.
var errLost = errors.New("changes were lost")

// Notify implements driver.Notifier. A change is told by its own path, not by those of links to it.
func (d *Driver) Notify(ctx context.Context, dir string, ready func(), changed func(path string)) error {
	for {
		if err := d.watch(ctx, dir, ready, changed); !errors.Is(err, errLost) {
			return err
		}
		ready = func() { changed(dir) }
	}
}

// watch is the kernel's watches on a directory and on each below it.
type watch struct {
	*Driver
	kernel   *fsnotify.Watcher
	dir      string
	absolute string
	// below has, for each directory that is watched, those in it.
	below map[string]map[string]bool
}

func (d *Driver) watch(ctx context.Context, dir string, ready func(), changed func(string)) error {
	absolute, info, err := d.Locate(ctx, dir)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return fmt.Errorf("%w: %q is no directory", driver.ErrNotFound, dir)
	}
	kernel, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("%w: %w: raise fs.inotify.max_user_instances", driver.ErrBusy, err)
	}
	// Errors have their own reader, as the watcher sends some while it holds the lock of Add.
	lost := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		lose := sync.OnceFunc(func() { close(lost) })
		for range kernel.Errors {
			lose()
		}
	})
	defer reader.Wait()
	defer func() { _ = kernel.Close() }()

	w := &watch{Driver: d, kernel: kernel, dir: dir, absolute: absolute, below: map[string]map[string]bool{}}
	if err := w.add(ctx, dir, func(string) {}); err != nil {
		return err
	}
	ready()
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for err == nil {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-lost:
			err = errLost
		case event := <-kernel.Events:
			err = w.tell(ctx, event, changed)
		case <-look.C:
			err = w.isStill(ctx, info)
		}
	}
	if ctx.Err() == nil && !errors.Is(err, errLost) {
		changed(dir)
	}
	return err
}

func (w *watch) isStill(ctx context.Context, was fs.FileInfo) error {
	absolute, now, err := w.Locate(ctx, w.dir)
	if err == nil && (absolute != w.absolute || !os.SameFile(now, was)) {
		return errLost
	}
	return err
}

// name returns the name on this machine of a path in or below w.dir.
func (w *watch) name(path string) string {
	return filepath.Join(w.absolute, filepath.FromSlash(strings.TrimPrefix(path, w.dir)))
}

// add watches a directory before it lists it, so that each entry is found or has an event.
func (w *watch) add(ctx context.Context, dir string, found func(string)) error {
	err := w.kernel.Add(w.name(dir))
	switch {
	case errors.Is(err, syscall.ENOSPC):
		return fmt.Errorf("%w: no watch is left for %q: raise fs.inotify.max_user_watches", driver.ErrBusy, dir)
	case err != nil && dir == w.dir:
		return fmt.Errorf("%w: %q can't be watched: %w", driver.ErrDenied, dir, err)
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.ENOTDIR):
		return nil // Nobody can list it either.
	case err != nil:
		return fmt.Errorf("%w: %q can't be watched: %w", driver.ErrUnreachable, dir, err)
	}
	below := map[string]bool{}
	w.below[dir] = below
	err = w.ListWithoutLinks(ctx, dir, func(e driver.Entry) error {
		found(driver.Join(dir, e.Name))
		if e.Directory {
			below[driver.Join(dir, e.Name)] = true
		}
		return nil
	})
	if err != nil && !errors.Is(err, driver.ErrNotFound) && !errors.Is(err, driver.ErrDenied) {
		return err
	}
	for sub := range below {
		if err := w.add(ctx, sub, found); err != nil {
			return err
		}
	}
	return nil
}

// forget ends the watches in and below a directory, which would follow it wherever it is moved.
func (w *watch) forget(dir string) {
	for sub := range w.below[dir] {
		w.forget(sub)
	}
	if _, watched := w.below[dir]; watched {
		delete(w.below, dir)
		_ = w.kernel.Remove(w.name(dir)) // The kernel has ended that of a removed directory.
	}
}

func (w *watch) tell(ctx context.Context, event fsnotify.Event, changed func(string)) error {
	relative, err := filepath.Rel(w.absolute, event.Name)
	gone := event.Has(fsnotify.Remove | fsnotify.Rename)
	if err != nil || relative == "." && gone {
		return errLost
	}
	path := driver.Join(w.dir, filepath.ToSlash(relative))
	if relative == "." || driver.CheckPath(path) != nil {
		return nil
	}
	defer changed(path) // Last, so that who then lists a new directory misses nothing.
	parent, _ := driver.Split(path)
	if gone || event.Has(fsnotify.Create) {
		w.forget(path)
		delete(w.below[parent], path)
	}
	// A directory whose rights change may have become readable.
	_, watched := w.below[path]
	if siblings := w.below[parent]; siblings != nil && !watched && event.Has(fsnotify.Create|fsnotify.Chmod) {
		if info, err := os.Lstat(event.Name); err == nil && info.IsDir() {
			siblings[path] = true
			return w.add(ctx, path, changed)
		}
	}
	return nil
}
