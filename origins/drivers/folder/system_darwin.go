package folder

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

func identity(info fs.FileInfo) (inode uint64, changed int64, ok bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return s.Ino, s.Ctimespec.Nano(), true
}

func pathOf(*os.File) (string, bool) { return "", false }

func isMountPoint(r *root) bool {
	parent, err := os.Stat(filepath.Dir(r.resolved))
	return err == nil && parent.Sys().(*syscall.Stat_t).Dev != r.info.Sys().(*syscall.Stat_t).Dev
}

func askServer(dir *os.File) error { return syscall.Fstatfs(int(dir.Fd()), new(syscall.Statfs_t)) }
