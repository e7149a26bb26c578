// Package mounted is the driver for a directory that the operating system has mounted, by NFS or
// anything else. Such a directory fails in two ways of its own: calls into it hang beyond any
// context, and when it is unmounted it looks like a storage whose files were all removed.
package mounted

import (
	"fmt"

	"quorate/origins/driver"
	"quorate/origins/drivers/folder"
)

// MaxCalls is how many calls are in the kernel at once. Others wait for their turn, but fail at
// once while all of these hang.
const MaxCalls = 4

// New makes a driver for an absolute path, without any I/O. It answers only while the path holds
// the marker, or is a mount point if that is empty. A nil guard allows all.
func New(path, marker string, guard folder.Guard) (driver.Driver, error) {
	if err := driver.CheckPath(marker); err != nil {
		return nil, fmt.Errorf("nfs.marker: %w", err)
	}
	return folder.New(folder.Config{Path: path, Guard: guard, Calls: MaxCalls, Mounted: true, Marker: marker}), nil
}
