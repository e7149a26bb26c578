package fileutil

import (
	"errors"
	"os"
	"syscall"
)

func reserve(f *os.File, size int64) error {
	err := syscall.Fallocate(int(f.Fd()), 0, 0, size)
	if errors.Is(err, syscall.EINTR) {
		// Some file systems undo what was interrupted, so another try might never end.
		return errors.ErrUnsupported
	}
	return os.NewSyscallError("fallocate", err)
}
