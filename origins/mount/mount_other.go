//go:build !linux

package mount

import (
	"context"
	"errors"
)

// Serve fails: only Linux has the mount.
func Serve(context.Context, Config, func()) error {
	return errors.New("the mount is not on this system: mount on Linux, and share it by Samba")
}
