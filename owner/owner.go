// Package owner looks after whose files are. What root writes among a member's files stays that
// member's, who could not read it otherwise; and a secret that everyone can read is told of.
package owner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Owner is a user and a group.
type Owner struct{ user, group int }

func ownerOf(info fs.FileInfo) Owner {
	stat := info.Sys().(*syscall.Stat_t)
	return Owner{int(stat.Uid), int(stat.Gid)}
}

// Of returns the owner of path, or of the nearest directory above it that exists.
func Of(path string) (Owner, error) {
	info, err := os.Stat(path)
	if above := filepath.Dir(path); errors.Is(err, fs.ErrNotExist) && above != path {
		return Of(above)
	}
	if err != nil {
		return Owner{}, err
	}
	return ownerOf(info), nil
}

// foreign says that this process is root, and the owner is somebody else.
func (o Owner) foreign() bool { return os.Geteuid() == 0 && o.user != 0 }

// Keep gives fresh, which is about to be renamed to name, the owner and mode of the file of that
// name. Where there is none, and root writes, it gets the owner of the directory. Nothing is taken
// over in a directory such as /tmp, where anybody may have put that file.
func Keep(fresh *os.File, name string) error {
	dir, err := os.Stat(filepath.Dir(name))
	if err != nil || dir.Mode()&fs.ModeSticky != 0 {
		return err
	}
	info, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		if o := ownerOf(dir); o.foreign() {
			return fresh.Chown(o.user, o.group)
		}
		return nil
	}
	if err != nil {
		return err
	}
	o, mode := ownerOf(info), info.Mode().Perm()
	// Only root gives files away. Others may keep the group, and else must not pass on its rights.
	if fresh.Chown(o.user, o.group) != nil && fresh.Chown(-1, o.group) != nil {
		mode = mode&^0o070 | mode&0o007<<3
	}
	return fresh.Chmod(mode)
}

// MkdirAll is os.MkdirAll. Each directory that root makes gets the owner of the one above it.
func MkdirAll(dir string, mode fs.FileMode) error {
	dir = filepath.Clean(dir)
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(dir) == dir {
		return os.MkdirAll(dir, mode)
	}
	if err := MkdirAll(filepath.Dir(dir), mode); err != nil {
		return err
	}
	o, err := Of(filepath.Dir(dir))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, mode); err != nil || !o.foreign() {
		return err
	}
	return os.Lchown(dir, o.user, o.group)
}

// Give hands a directory that root has just made, with all in it, to the owner. It does nothing for
// other users. The directory itself goes last, so that its owner can't put links in the way.
func (o Owner) Give(dir string) error {
	if !o.foreign() {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	if info, err := root.Stat("."); err != nil || ownerOf(info).user != 0 {
		return err
	}
	err = fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		return root.Lchown(path, o.user, o.group)
	})
	if err != nil {
		return err
	}
	return root.Lchown(".", o.user, o.group)
}

// Exposed says what to do about a file with a secret that everyone can read. It is nil for all
// others, also for one that is missing.
func Exposed(file string) error {
	info, err := os.Stat(file)
	if err == nil && info.Mode().IsRegular() && info.Mode()&0o004 != 0 {
		return fmt.Errorf("%s holds a secret, and everyone can read it (mode %04o): run `chmod o-rwx %[1]s`", file, uint32(info.Mode().Perm()))
	}
	return nil
}
