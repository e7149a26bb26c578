// Package mount shows the tree of origins as a read-only file system, by FUSE, on Linux. It knows
// the tree by FileService alone, so it runs on any machine that reaches a member.
//
// The kernel keeps one size and one set of pages for an inode. So that no reader gets bytes of two
// versions, an inode never changes its size, nor its version while it is open: another version is
// another inode with the same number (node_linux.go). An open file is read by its version, which
// any member can go on with (file_linux.go, members_linux.go).
package mount

import (
	"log/slog"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// DefaultPatience is less than the 60 s for which Windows waits for a server.
const DefaultPatience = 50 * time.Second

// The extended attributes of files and directories.
const (
	// OriginAttribute is the id of the origin that is served.
	OriginAttribute = "user.quorate.origin"
	// StaleAttribute is "true" if no origin that holds it answers, and otherwise "false".
	StaleAttribute = "user.quorate.stale"
)

// Config says what is mounted where.
type Config struct {
	// Dir is an empty directory.
	Dir string
	// Members has a client for each member, which does not repeat calls. One member is asked for as
	// long as it answers.
	Members []quoratev1.FileServiceClient
	// Path is the directory of the tree that is shown; "" means "/".
	Path string
	// RefuseStale makes it an error, EIO, to open or read a stale file.
	RefuseStale bool
	// AllowOther lets all users of the machine read, with the rights that Members have.
	AllowOther bool
	// Hidden also lists Thumbs.db, ~$*, .snapshot and the like.
	Hidden bool
	// Patience is how long a call waits for some member to answer; 0 means DefaultPatience.
	Patience time.Duration
	// Logger is told what an error number can't say.
	Logger *slog.Logger
}
