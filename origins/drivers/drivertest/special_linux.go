package drivertest

import (
	"errors"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// makeSpecial makes a FIFO and a socket, and a device of zeros if this user may.
func makeSpecial(dir string) (names []string, err error) {
	names = []string{"fifo", "socket"}
	if unix.Mknod(filepath.Join(dir, "device"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5))) == nil {
		names = append(names, "device")
	}
	return names, errors.Join(
		unix.Mkfifo(filepath.Join(dir, "fifo"), 0o666),
		unix.Mknod(filepath.Join(dir, "socket"), unix.S_IFSOCK|0o666, 0))
}
