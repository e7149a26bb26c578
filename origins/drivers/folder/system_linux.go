package folder

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// identity returns the number of a file's inode, and the nanosecond at which that last changed.
func identity(info fs.FileInfo) (inode uint64, changed int64, ok bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return s.Ino, s.Ctim.Nano(), true
}

// pathOf asks the kernel where an open directory is.
func pathOf(dir *os.File) (string, bool) {
	path, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", dir.Fd()))
	return path, err == nil && filepath.IsAbs(path)
}

func isMountPoint(r *root) bool {
	var s unix.Statx_t
	err := unix.Statx(int(r.dir.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &s)
	if err == nil && s.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
	}
	// Kernels before 5.8 don't say.
	parent, err := os.Stat(filepath.Dir(r.resolved))
	return err == nil && parent.Sys().(*syscall.Stat_t).Dev != r.info.Sys().(*syscall.Stat_t).Dev
}

// askServer makes a call that no client of a network file system answers from its cache.
func askServer(dir *os.File) error {
	for {
		if err := unix.Fstatfs(int(dir.Fd()), new(unix.Statfs_t)); err != unix.EINTR {
			return err
		}
	}
}
