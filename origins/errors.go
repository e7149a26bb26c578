package origins

import (
	"errors"
	"strings"
)

// The errors of a Tree, for errors.Is. Besides these it returns those of the caller's context,
// writer and functions.
var (
	// ErrInvalid means that a path, version or page token is malformed.
	ErrInvalid = errors.New("invalid")
	// ErrNotFound means that no origin has the path.
	ErrNotFound = errors.New("not found")
	// ErrNotProven means that the origins that answered lack the path, and another one may have it.
	ErrNotProven = errors.New("not found on the origins that answer")
	// ErrDenied means that the caller's role is too low, or that the origins refuse the path.
	ErrDenied = errors.New("denied")
	// ErrUnavailable means that no origin answers, and no cached copy may be served.
	ErrUnavailable = errors.New("no origin answers")
	// ErrVersionChanged means that no replica that answers has the version that is being read.
	ErrVersionChanged = errors.New("the file has changed")
	// ErrPinMismatch means that no replica has the bytes that the path is pinned to.
	ErrPinMismatch = errors.New("no replica has the pinned digest")
	// ErrCorrupt means that the bytes do not fit their checksum, or can't be read.
	ErrCorrupt = errors.New("the file is corrupt")
	// ErrIsDirectory means that a file was expected.
	ErrIsDirectory = errors.New("is a directory")
	// ErrNotDirectory means that a directory was expected.
	ErrNotDirectory = errors.New("is not a directory")
	// ErrWatchEnded means that no origin is left for a watch.
	ErrWatchEnded = errors.New("the origins of the watch are gone")
	// ErrTooSlow means that more than MaxWaitingEvents waited for a watcher.
	ErrTooSlow = errors.New("the watch fell behind: list again, and watch anew")
)

// validText makes what a server said fit for a protobuf string.
func validText(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

// isFault says whether a read failed for what is wrong with the origins, and not with the request.
func isFault(err error) bool {
	return errors.Is(err, ErrUnavailable) || isRefusal(err)
}
