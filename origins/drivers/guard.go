package drivers

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// system are the directories in which the kernel shows the member's memory, environment and disks.
var system = []string{"/proc", "/sys", "/dev"}

// maxOwnFiles is how many entries of a forbidden directory are known under other names too.
const maxOwnFiles = 64

// guard is the folder.Guard of one origin. Its errors don't say where a link leads or where the
// member's files are, as all who may see the origin's health read them.
type guard struct {
	path string
	// named are the member's directories in which the path lies as it is written. Only these are
	// resolved: another one may be a dead mount, which must not hold up this origin.
	named       []string
	directories []string
	forbidden   []string
}

func (o *Opener) guard(field, path string) (*guard, error) {
	if !filepath.IsAbs(path) {
		return nil, fmt.Errorf("%s %q is not absolute", field, path)
	}
	forbidden := slices.Clone(o.Forbidden)
	for _, s := range o.Secrets {
		forbidden = append(forbidden, s.File)
	}
	g := &guard{path: filepath.Clean(path)}
	var err error
	if g.directories, err = absolute(o.Directories); err != nil {
		return nil, err
	}
	if g.forbidden, err = absolute(forbidden); err != nil {
		return nil, err
	}
	for _, dir := range g.directories {
		if Holds(dir, g.path) {
			g.named = append(g.named, dir)
		}
	}
	if len(g.named) == 0 {
		return nil, fmt.Errorf("%s %q is in no directory that this member allows: add one to its setting origins.directories", field, path)
	}
	if err := apart(g.path, g.forbidden); err != nil {
		return nil, fmt.Errorf("%s %q: %w", field, path, err)
	}
	return g, nil
}

// absolute leaves out empty paths, which are settings that were not made.
func absolute(paths []string) (all []string, err error) {
	for _, path := range paths {
		if path == "" {
			continue
		}
		if path, err = filepath.Abs(path); err != nil {
			return nil, err
		}
		all = append(all, path)
	}
	return all, nil
}

// Holds says whether a path is a directory or lies in it, by their names alone.
func Holds(dir, path string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

func apart(path string, forbidden []string) error {
	overlaps := func(other string) bool { return Holds(other, path) || Holds(path, other) }
	switch {
	case slices.ContainsFunc(system, overlaps):
		return errors.New("it holds or lies in /proc, /sys or /dev, which no setting allows: give the origin a directory of its own")
	case slices.ContainsFunc(forbidden, overlaps):
		return errors.New("it holds or lies in this member's own data, cache, keys, secrets or configuration: " +
			"give the origin a directory of its own, or move those")
	}
	return nil
}

// Root implements folder.Guard.
func (g *guard) Root(root string) error {
	allowed := slices.ContainsFunc(g.directories, func(dir string) bool { return Holds(dir, root) }) ||
		slices.ContainsFunc(g.named, func(dir string) bool { return Holds(Resolve(dir), root) })
	if !allowed {
		return errors.New("a link leads it out of the directories that this member allows: " +
			"add where it leads to the member's setting origins.directories")
	}
	forbidden := slices.Clone(g.forbidden)
	for _, path := range g.forbidden {
		forbidden = append(forbidden, Resolve(path))
	}
	return apart(root, forbidden)
}

// Resolve follows the links of as much of a path as exists.
func Resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(Resolve(parent), filepath.Base(path))
	}
	return path
}

// File implements folder.Guard. It knows a forbidden file, and one directly in a forbidden
// directory, under a name that no path shows: a hard link, or a second mount as containers have.
func (g *guard) File(file fs.FileInfo) error {
	isFile := func(path string) bool {
		own, err := os.Stat(path)
		return err == nil && os.SameFile(own, file)
	}
	for _, path := range g.forbidden {
		if isFile(path) || slices.ContainsFunc(pathsIn(path), isFile) {
			return errors.New("it is one of this member's own files")
		}
	}
	return nil
}

func pathsIn(dir string) []string {
	f, err := os.Open(dir + string(filepath.Separator) + ".") // With the dot no FIFO is opened.
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }()
	names, _ := f.Readdirnames(maxOwnFiles)
	for i, name := range names {
		names[i] = filepath.Join(dir, name)
	}
	return names
}
