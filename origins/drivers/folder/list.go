package folder

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"quorate/origins/driver"
)

// batchNames is how many entries a listing holds at a time.
const batchNames = 256

// List implements driver.Driver. A link that stays in the root is listed as what it leads to.
func (d *Driver) List(ctx context.Context, dir string, each func(driver.Entry) error) error {
	return d.list(ctx, dir, true, each)
}

// ListWithoutLinks is List for a walk, which must not go round in circles.
func (d *Driver) ListWithoutLinks(ctx context.Context, dir string, each func(driver.Entry) error) error {
	return d.list(ctx, dir, false, each)
}

func (d *Driver) list(ctx context.Context, dir string, links bool, each func(driver.Entry) error) error {
	return d.within(ctx, dir, func(c *call, r *root, name string) error {
		sub, err := r.OpenRoot(onlyDirectory(name))
		if err != nil {
			return d.classify(name, err)
		}
		defer func() { _ = sub.Close() }()
		f, err := sub.Open(".")
		if err != nil {
			return d.classify(name, err)
		}
		defer func() { _ = f.Close() }()
		l := listing{Driver: d, call: c, root: r, dir: sub, name: name, links: links}
		for {
			names, err := f.Readdirnames(batchNames)
			if errors.Is(err, io.EOF) {
				return d.stillThere(r)
			} else if err != nil {
				return d.classify(name, err)
			}
			if err := l.batch(names, each); err != nil {
				return err
			}
		}
	})
}

type listing struct {
	*Driver
	call  *call
	root  *root
	dir   *os.Root
	name  string
	links bool
}

func (l listing) batch(names []string, each func(driver.Entry) error) error {
	entries := make([]driver.Entry, 0, len(names))
	for _, name := range names {
		if err := l.call.next(); err != nil {
			return err
		}
		info, err := l.describe(name)
		if err != nil {
			return err
		}
		if info != nil && known(info) {
			entries = append(entries, l.entry(name, info))
		}
	}
	return l.call.hand(func() error {
		for _, e := range entries {
			if err := each(e); err != nil {
				return err
			}
		}
		return nil
	})
}

// describe returns nil for a name that is left out.
func (l listing) describe(name string) (fs.FileInfo, error) {
	if driver.CheckName(name) != nil {
		return nil, nil
	}
	info, err := l.dir.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, l.classify(filepath.Join(l.name, name), err)
	}
	if info.Mode()&fs.ModeSymlink == 0 || !l.links {
		return info, nil
	}
	info, err = l.stat(l.root, filepath.Join(l.name, name))
	if errors.Is(err, driver.ErrNotFound) || errors.Is(err, driver.ErrDenied) {
		return nil, nil
	}
	return info, err
}
