// Package faulty is a driver for tests: its files are in memory, and its calls fail, hang or are
// slow as a test says.
package faulty

import (
	"context"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"quorate/origins/driver"
)

// Call is a call to the driver. Op is stat, list, read or check.
type Call struct {
	Op, Path       string
	Offset, Length int64
}

// Fault is asked before each call, which fails with its error. It may wait, for as long as ctx lives.
type Fault func(ctx context.Context, call Call) error

// Down is the Fault of an origin that refuses connections.
func Down(context.Context, Call) error {
	return fmt.Errorf("%w: connection refused", driver.ErrUnreachable)
}

// Hang is the Fault of an origin that never answers.
func Hang(ctx context.Context, _ Call) error {
	<-ctx.Done()
	return ctx.Err()
}

// Driver is the driver. A directory exists while a file is in it.
type Driver struct {
	mu        sync.Mutex
	files     map[string]file
	puts      int
	fault     Fault
	listeners map[*listener]bool
}

type file struct {
	data    []byte
	version driver.Version
}

// New returns a driver without files.
func New() *Driver { return &Driver{files: make(map[string]file), listeners: make(map[*listener]bool)} }

// SetFault sets the Fault of all later calls; nil is none.
func (d *Driver) SetFault(fault Fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = fault
}

// Put adds or replaces a file. The driver keeps data, so a test that changes it afterwards has
// bytes that rot under one version.
func (d *Driver) Put(path string, data []byte, modified time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.puts++
	d.files[path] = file{data, driver.Version{Size: int64(len(data)), Modified: modified, Tag: strconv.Itoa(d.puts)}}
	d.notify(path)
}

// Remove removes a file.
func (d *Driver) Remove(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.files, path)
	d.notify(path)
}

func (d *Driver) begin(ctx context.Context, call Call) error {
	if err := driver.CheckPath(call.Path); err != nil {
		return err
	}
	d.mu.Lock()
	fault := d.fault
	d.mu.Unlock()
	if fault != nil {
		if err := fault(ctx, call); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// Stat implements driver.Driver.
func (d *Driver) Stat(ctx context.Context, path string) (driver.Entry, error) {
	if err := d.begin(ctx, Call{Op: "stat", Path: path}); err != nil {
		return driver.Entry{}, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	_, name := driver.Split(path)
	if f, ok := d.files[path]; ok {
		return driver.Entry{Name: name, Version: f.version}, nil
	}
	if path == "" {
		return driver.Entry{Directory: true}, nil
	}
	for other := range maps.Keys(d.files) {
		if strings.HasPrefix(other, path+"/") {
			return driver.Entry{Name: name, Directory: true}, nil
		}
	}
	return driver.Entry{}, driver.ErrNotFound
}

// List implements driver.Driver.
func (d *Driver) List(ctx context.Context, dir string, each func(driver.Entry) error) error {
	if err := d.begin(ctx, Call{Op: "list", Path: dir}); err != nil {
		return err
	}
	entries := make(map[string]driver.Entry)
	d.mu.Lock()
	for path, f := range d.files {
		if rest, ok := strings.CutPrefix(path, dir+"/"); ok || dir == "" {
			if name, _, deeper := strings.Cut(rest, "/"); deeper {
				entries[name] = driver.Entry{Name: name, Directory: true}
			} else {
				entries[name] = driver.Entry{Name: name, Version: f.version}
			}
		}
	}
	d.mu.Unlock()
	if len(entries) == 0 && dir != "" {
		return driver.ErrNotFound
	}
	for _, entry := range entries {
		if err := each(entry); err != nil {
			return err
		}
	}
	return nil
}

// Read implements driver.Driver.
func (d *Driver) Read(ctx context.Context, path string, want driver.Version, offset, length int64, w io.Writer) error {
	if err := d.begin(ctx, Call{"read", path, offset, length}); err != nil {
		return err
	}
	data, err := d.contents(path, want)
	if err != nil {
		return err
	}
	if _, err := w.Write(data[offset : offset+length]); err != nil {
		return err
	}
	_, err = d.contents(path, want)
	return err
}

func (d *Driver) contents(path string, want driver.Version) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, ok := d.files[path]
	if !ok {
		return nil, driver.ErrNotFound
	}
	if !f.version.Is(want) {
		return nil, driver.ErrChanged
	}
	return f.data, nil
}

// Check implements driver.Driver.
func (d *Driver) Check(ctx context.Context) error { return d.begin(ctx, Call{Op: "check"}) }

// Close does nothing, so that a driver can outlive an origin and a tree.
func (d *Driver) Close() error { return nil }

// Notifying is a Driver that is a driver.Notifier.
type Notifying struct{ *Driver }

type listener struct {
	dir     string
	changed func(path string)
}

// Notify implements driver.Notifier.
func (d Notifying) Notify(ctx context.Context, dir string, ready func(), changed func(path string)) error {
	l := &listener{dir, changed}
	d.mu.Lock()
	d.listeners[l] = true
	d.mu.Unlock()
	ready()
	<-ctx.Done()
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.listeners, l)
	return ctx.Err()
}

// Listeners counts the calls of Notify that have not ended.
func (d *Driver) Listeners() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.listeners)
}

func (d *Driver) notify(path string) {
	for l := range d.listeners {
		if l.dir == "" || strings.HasPrefix(path, l.dir+"/") {
			l.changed(path)
		}
	}
}
