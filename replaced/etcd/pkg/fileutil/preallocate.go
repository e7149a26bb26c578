// Package fileutil takes the place of that of etcd 3.3, which is unmaintained, and of which
// raft-wal calls one function, in one way.
package fileutil

import (
	"errors"
	"os"
)

// Preallocate extends a new file to a size, and reserves its blocks where the file system can. The
// offset stays.
func Preallocate(f *os.File, size int64, extend bool) error {
	if !extend {
		return errors.New("fileutil: only preallocation that extends the file is supported")
	}
	if err := reserve(f, size); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return f.Truncate(size)
}
