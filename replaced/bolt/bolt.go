// Package bolt takes the place of the unmaintained boltdb/bolt. raft-boltdb imports that for
// MigrateToV2 alone, which Quorate never calls. Its successor bbolt reads the same files.
package bolt

import (
	"os"

	"go.etcd.io/bbolt"
)

// Options are bbolt's.
type Options = bbolt.Options

// Open is bbolt's.
func Open(path string, mode os.FileMode, options *Options) (*bbolt.DB, error) {
	return bbolt.Open(path, mode, options)
}
