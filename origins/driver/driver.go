// Package driver is what the tree of origins asks of a storage: the interface, six classes of
// errors, and the rules for paths. Package drivertest has the suite that every driver passes.
package driver

import (
	"context"
	"errors"
	"io"
	"time"
)

// Driver reads one origin. It is safe for concurrent use, connects when it is first called, and
// again after a failure. It does not retry.
//
// A path is relative to the origin's root, has forward slashes and passes CheckPath; "" is the
// root. A driver refuses any other, and any that leads out of the root, with ErrDenied. It knows
// regular files and directories only: all else is ErrDenied, and left out of listings.
//
// Every call returns soon after its context ends, with an error that wraps the context's, and uses
// none of its arguments afterwards. Any other error wraps one of the six classes, or is the one that
// the caller's function or writer returned. No error holds a secret.
type Driver interface {
	// Stat describes a path.
	Stat(ctx context.Context, path string) (Entry, error)
	// List calls each for every entry of a directory, in any order. It returns nil only if the
	// listing is complete. A path that is no directory is ErrNotFound.
	List(ctx context.Context, dir string, each func(Entry) error) error
	// Read writes exactly length bytes from offset to w, as they come; the range lies within
	// want.Size. It returns nil only if the file had the version want, as Stat gave it, both before
	// the first byte and after the last. Otherwise it is ErrChanged, and the bytes are worthless.
	Read(ctx context.Context, path string, want Version, offset, length int64, w io.Writer) error
	// Check says whether the origin works. A *Degraded means that it does, but badly.
	Check(ctx context.Context) error
	// Close ends connections and calls.
	Close() error
}

// Notifier is a driver that is told of changes.
type Notifier interface {
	// Notify calls ready once it watches all in and below dir, and then changed with each path that
	// may have changed: dir itself where changes were lost. It returns when ctx ends or it can't go on.
	Notify(ctx context.Context, dir string, ready func(), changed func(path string)) error
}

// Finder is a driver that can look for bytes in a file without sending the file.
type Finder interface {
	// Find returns for each block an offset at which the file has those bytes, or -1.
	Find(ctx context.Context, path string, want Version, blocks []Block) ([]int64, error)
}

// BlockSize is the size of a Block, and of a chunk of the cache.
const BlockSize = 1 << 20

// Block stands for BlockSize bytes. Package delta makes and finds them.
type Block struct {
	Rolling uint64
	SHA256  [32]byte
}

// Entry is a file or directory.
type Entry struct {
	// Name is the last element of its path, as the origin spells it.
	Name      string
	Directory bool
	Version
}

// Version tells the states of a file apart. In a listing only Size and Modified need be set.
type Version struct {
	Size     int64
	Modified time.Time
	// Tag is what else the origin has that changes with the bytes, such as an ETag. It means nothing
	// to other origins, and may be empty.
	Tag string
	// SHA256 is the checksum of the whole file in lower-case hexadecimal, if the origin keeps one.
	SHA256 string
}

// Is says whether two versions from one origin are the same.
func (v Version) Is(other Version) bool {
	return v.Size == other.Size && v.Modified.Equal(other.Modified) && v.Tag == other.Tag
}

// The classes of errors.
var (
	// ErrNotFound means that the origin works, and has no such path. A root, bucket, share or mount
	// that is missing is ErrUnreachable.
	ErrNotFound = errors.New("not found")
	// ErrDenied means that the origin or the driver refuses a path. A login that fails is
	// ErrUnreachable, as it says nothing about a path.
	ErrDenied = errors.New("denied")
	// ErrUnreachable means that the origin can't be used now.
	ErrUnreachable = errors.New("unreachable")
	// ErrBusy means that it is overloaded, or the file is locked.
	ErrBusy = errors.New("busy")
	// ErrChanged means that the file does not have the version that was asked for.
	ErrChanged = errors.New("changed")
	// ErrCorrupt means that the origin answers, but can't give the file's bytes.
	ErrCorrupt = errors.New("corrupt")
)

// Degraded is the result of a check by which an origin calls itself degraded.
type Degraded struct{ Why string }

func (d *Degraded) Error() string { return "degraded: " + d.Why }

// Secret returns a password or key. A driver asks at each login, so that a changed one is used.
type Secret func() (string, error)
