package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// maxStemBytes is how much of a file's name is in that of its unfinished download, which must fit
// into a directory too.
const maxStemBytes = 200

// unfinishedName is the name of a file while it is downloaded: the stem of its own, and a digest of
// its path and version. So whatever such a file holds is the beginning of that one version.
var unfinishedName = regexp.MustCompile(`^(.*)\.[0-9a-f]{16}\.unfinished$`)

func stemOf(name string) string { return strings.ToValidUTF8(name[:min(len(name), maxStemBytes)], "") }

// folder is a local directory that files are downloaded into. Nothing is written outside of it.
type folder struct {
	root *os.Root
	// path is what the user calls it.
	path string
	// unfinished has the downloads that were in it when it was opened, by their stems.
	unfinished map[string][]string
}

func newFolder(root *os.Root, path string) *folder {
	f := &folder{root: root, path: path, unfinished: map[string][]string{}}
	// One may be allowed to write a directory and not to list it; then old downloads stay.
	if dir, err := root.Open("."); err == nil {
		defer closeQuietly(dir)
		for names := []string(nil); err == nil; {
			names, err = dir.Readdirnames(pageSize)
			for _, name := range names {
				if match := unfinishedName.FindStringSubmatch(name); match != nil {
					f.unfinished[match[1]] = append(f.unfinished[match[1]], name)
				}
			}
		}
	}
	return f
}

func openFolder(path string) (*folder, error) {
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, fmt.Errorf("TARGET: %w", err)
	}
	return newFolder(root, path), nil
}

// below opens a directory in the folder, and makes it if it is not there.
func (f *folder) below(name string) (*folder, error) {
	if err := f.root.Mkdir(name, 0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, f.failure(name, err)
	}
	root, err := f.root.OpenRoot(name)
	if err != nil {
		return nil, f.failure(name, err)
	}
	return newFolder(root, filepath.Join(f.path, name)), nil
}

// failure names a file as the user knows it.
func (f *folder) failure(name string, err error) error {
	var at *fs.PathError
	if errors.As(err, &at) {
		err = at.Err
	}
	return fmt.Errorf("write %s: %w", shownName(filepath.Join(f.path, name)), err)
}

// plainOrAbsent refuses a name that is a directory, link or device.
func (f *folder) plainOrAbsent(name string) error {
	if info, err := f.root.Lstat(name); err == nil && !info.Mode().IsRegular() {
		return f.failure(name, errors.New("it is there, and is no plain file"))
	}
	return nil
}

// holds tells whether a file in the folder is that version already.
func (f *folder) holds(name string, info *quoratev1.FileInfo) bool {
	local, err := f.root.Lstat(name)
	if err != nil || local.Size() != info.GetSize() || !local.ModTime().Equal(info.GetModified().AsTime()) {
		return false
	}
	if info.GetSha256() == "" {
		return true
	}
	file, err := f.root.Open(name)
	if err != nil {
		return false
	}
	defer closeQuietly(file)
	sum := sha256.New()
	_, err = io.Copy(sum, file)
	return err == nil && fmt.Sprintf("%x", sum.Sum(nil)) == info.GetSha256()
}

// download is a file that is written aside.
type download struct {
	folder      *folder
	name, aside string
	file        *os.File
	// size and sum are of what it holds.
	size int64
	sum  hash.Hash
}

// begin opens the download of a version, with what an earlier one has left of it. What is left of
// other versions is removed.
func (f *folder) begin(name string, info *quoratev1.FileInfo) (*download, error) {
	version := sha256.Sum256([]byte(info.GetPath() + "\x00" + info.GetVersion()))
	d := &download{folder: f, name: name, aside: fmt.Sprintf("%s.%x.unfinished", stemOf(name), version[:8]), sum: sha256.New()}
	for _, other := range f.unfinished[stemOf(name)] {
		if other != d.aside {
			_ = f.root.Remove(other) // If it stays, its name says what it is.
		}
	}
	err := f.plainOrAbsent(d.aside)
	if err != nil {
		return nil, err
	}
	// A file that is replaced must not become readable for more people than it was.
	mode := fs.FileMode(0o666)
	if before, err := f.root.Lstat(name); err == nil {
		mode = before.Mode().Perm() | 0o600
	}
	if d.file, err = f.root.OpenFile(d.aside, os.O_RDWR|os.O_CREATE, mode); err != nil {
		return nil, f.failure(name, err)
	}
	if d.size, err = io.Copy(d.sum, io.LimitReader(d.file, info.GetSize())); err == nil {
		err = d.file.Truncate(d.size)
	}
	if err != nil {
		closeQuietly(d.file)
		return nil, f.failure(name, err)
	}
	return d, nil
}

// Write implements io.Writer.
func (d *download) Write(p []byte) (int, error) {
	n, err := d.file.Write(p)
	d.sum.Write(p[:n])
	d.size += int64(n)
	if err != nil {
		return n, d.folder.failure(d.name, err)
	}
	return n, nil
}

// finish gives the file its time, and its name once it is on the disk.
func (d *download) finish(info *quoratev1.FileInfo) error {
	err := errors.Join(d.file.Sync(), d.file.Close())
	if err == nil && info.GetModified() != nil {
		err = d.folder.root.Chtimes(d.aside, time.Time{}, info.GetModified().AsTime())
	}
	if err == nil {
		err = d.folder.root.Rename(d.aside, d.name)
	}
	if err != nil {
		return d.folder.failure(d.name, err)
	}
	return nil
}

// abandon ends a download that failed, and keeps its bytes if the next may go on with them.
func (d *download) abandon(keep bool) {
	_ = d.file.Close() // The next download sees how much was written.
	if !keep {
		_ = d.folder.root.Remove(d.aside)
	}
}
