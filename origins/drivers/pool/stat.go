package pool

import (
	"context"
	"fmt"
	"strings"

	"quorate/origins/driver"
)

// StatEach describes a path that is not the root by asking about each of its elements in turn, so
// that a link on the way is seen, and not followed by the server.
func StatEach(ctx context.Context, path string, lstat func(path string) (driver.Entry, error)) (driver.Entry, error) {
	entry, at := driver.Entry{Directory: true}, ""
	for element := range strings.SplitSeq(path, "/") {
		err := ctx.Err()
		if err != nil {
			return driver.Entry{}, err
		}
		if !entry.Directory {
			return driver.Entry{}, fmt.Errorf("%w: %q is no directory", driver.ErrNotFound, at)
		}
		at = driver.Join(at, element)
		if entry, err = lstat(at); err != nil {
			return driver.Entry{}, err
		}
	}
	return entry, nil
}
