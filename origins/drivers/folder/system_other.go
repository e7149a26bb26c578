//go:build !linux && !darwin

package folder

import (
	"io/fs"
	"os"
	"path/filepath"
)

func identity(fs.FileInfo) (inode uint64, changed int64, ok bool) { return 0, 0, false }

func pathOf(*os.File) (string, bool) { return "", false }

// isMountPoint knows only drives and shares. Any other path needs a marker.
func isMountPoint(r *root) bool { return filepath.Dir(r.resolved) == r.resolved }

func askServer(*os.File) error { return nil }
