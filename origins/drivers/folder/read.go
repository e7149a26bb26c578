package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"quorate/origins/driver"
)

// pieceBytes is how much one step of a read asks of the kernel.
const pieceBytes = 256 << 10

var pieces = sync.Pool{New: func() any { return new([pieceBytes]byte) }}

// Read implements driver.Driver.
func (d *Driver) Read(ctx context.Context, path string, want driver.Version, offset, length int64, w io.Writer) error {
	return d.within(ctx, path, func(c *call, r *root, name string) error {
		f, info, err := d.open(r, name, want)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if d.config.Guard != nil {
			if err := d.config.Guard.File(info); err != nil {
				return fmt.Errorf("%w: %q: %w", driver.ErrDenied, name, err)
			}
		}
		failure := d.copy(c, w, f, name, offset, length)
		if errors.Is(failure, errLeft) {
			return failure
		}
		// Only opening a file has an NFS client ask the server, and it finds one that was replaced.
		again, _, err := d.open(r, name, want)
		switch {
		case err == nil:
			_ = again.Close()
		case errors.Is(err, driver.ErrNotFound), errors.Is(err, driver.ErrDenied):
			return changed(name)
		default:
			return err
		}
		return failure
	})
}

func changed(name string) error {
	return fmt.Errorf("%w: %q has another version", driver.ErrChanged, name)
}

// open opens a regular file of that version.
func (d *Driver) open(r *root, name string, want driver.Version) (*os.File, fs.FileInfo, error) {
	// Merely opening a device may do something, so what is there is looked at first. The flags
	// are for what takes its place in between.
	if _, err := d.stat(r, name); err != nil {
		return nil, nil, err
	}
	f, err := r.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, d.classify(name, err)
	}
	info, err := f.Stat()
	if err != nil {
		err = d.classify(name, err)
	} else if !info.Mode().IsRegular() || !d.entry(name, info).Is(want) {
		err = changed(name)
	}
	if err != nil {
		_ = f.Close()
		return nil, nil, err
	}
	return f, info, nil
}

func (d *Driver) copy(c *call, w io.Writer, f *os.File, name string, offset, length int64) error {
	buffer := pieces.Get().(*[pieceBytes]byte)
	defer pieces.Put(buffer)
	for length > 0 {
		piece := buffer[:min(length, pieceBytes)]
		if _, err := f.ReadAt(piece, offset); errors.Is(err, io.EOF) {
			return fmt.Errorf("%w: %q is shorter than its size", driver.ErrCorrupt, name)
		} else if err != nil {
			return d.classify(name, err)
		}
		if err := c.hand(func() error { _, err := w.Write(piece); return err }); err != nil {
			return err
		}
		offset, length = offset+int64(len(piece)), length-int64(len(piece))
	}
	return nil
}
