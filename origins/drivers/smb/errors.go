package smb

import (
	"errors"
	"fmt"
	"io/fs"

	smb2 "github.com/cloudsoda/go-smb2"

	"quorate/origins/driver"
	"quorate/origins/drivers/pool"
)

const isDFS = "is a DFS path, and referrals are not followed: register the server and share that it leads to"

// Values of NTSTATUS ([MS-ERREF] 2.3.1).
const (
	statusNoSuchFile     = 0xC000000F
	statusBadNetworkName = 0xC00000CC
	statusPathNotCovered = 0xC0000257
)

var classes = map[uint32]error{
	statusNoSuchFile: driver.ErrNotFound,
	0xC0000033:       driver.ErrNotFound, // OBJECT_NAME_INVALID
	0xC0000056:       driver.ErrNotFound, // DELETE_PENDING
	0xC0000103:       driver.ErrNotFound, // NOT_A_DIRECTORY
	0xC0000106:       driver.ErrNotFound, // NAME_TOO_LONG

	0x8000002D: driver.ErrDenied, // STOPPED_ON_SYMLINK
	0xC0000279: driver.ErrDenied, // IO_REPARSE_TAG_NOT_HANDLED
	0xC0000906: driver.ErrDenied, // VIRUS_INFECTED

	0xC0000043: driver.ErrBusy, // SHARING_VIOLATION
	0xC0000054: driver.ErrBusy, // FILE_LOCK_CONFLICT
	0xC000009A: driver.ErrBusy, // INSUFFICIENT_RESOURCES
	0xC000011F: driver.ErrBusy, // TOO_MANY_OPENED_FILES
	0xC0000205: driver.ErrBusy, // INSUFF_SERVER_RESOURCES

	0xC0000032: driver.ErrCorrupt, // DISK_CORRUPT_ERROR
	0xC000003E: driver.ErrCorrupt, // DATA_ERROR
	0xC000003F: driver.ErrCorrupt, // CRC_ERROR
	0xC000009C: driver.ErrCorrupt, // DEVICE_DATA_ERROR
	0xC00000E9: driver.ErrCorrupt, // UNEXPECTED_IO_ERROR
	0xC0000102: driver.ErrCorrupt, // FILE_CORRUPT_ERROR
	0xC0000185: driver.ErrCorrupt, // IO_DEVICE_ERROR

	0:                    pool.ErrBroken, // No answer, or one with a wrong signature.
	statusBadNetworkName: pool.ErrBroken,
	0xC00000C9:           pool.ErrBroken, // NETWORK_NAME_DELETED
	0xC0000203:           pool.ErrBroken, // USER_SESSION_DELETED
	0xC000035C:           pool.ErrBroken, // NETWORK_SESSION_EXPIRED
}

// status returns the NTSTATUS that the server answered with, or 0.
func status(err error) uint32 {
	if answer, ok := errors.AsType[*smb2.ResponseError](err); ok {
		return answer.Code
	}
	return 0
}

// classify keeps the text of err and not its chain: the context in that is not the caller's.
func classify(err error, name string) error {
	if inner, ok := errors.AsType[*fs.PathError](err); ok {
		err = inner.Err
	}
	class, known := classes[status(err)]
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %q", driver.ErrNotFound, name)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: the server refuses %q", driver.ErrDenied, name)
	case status(err) == statusPathNotCovered:
		return fmt.Errorf("%w: %q %s", driver.ErrDenied, name, isDFS)
	case errors.Is(err, smb2.ErrRequestNotAccepted):
		class = driver.ErrBusy
	case !known:
		class = driver.ErrUnreachable
	}
	return fmt.Errorf("%w: %q: %s", class, name, err.Error())
}
