// Package local is the driver for a directory on a member's own disk. The kernel tells it of
// changes.
package local

import "quorate/origins/drivers/folder"

// maxCalls bounds the threads that a disk which hangs can take.
const maxCalls = 64

// Driver is a driver.Driver and a driver.Notifier.
type Driver struct{ *folder.Driver }

// New makes a driver for an absolute path, without any I/O. A nil guard allows all.
func New(path string, guard folder.Guard) *Driver {
	return &Driver{folder.New(folder.Config{Path: path, Guard: guard, Calls: maxCalls})}
}
