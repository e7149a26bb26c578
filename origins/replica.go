package origins

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/origins/cache"
	"quorate/origins/driver"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	chunkSize = cache.ChunkSize
	// settleTime is how long a file must have been unchanged to be cached.
	settleTime = 10 * time.Second
)

// replica is one origin's copy of a path, as a record describes it.
type replica struct {
	candidate
	*record
}

// chunksKey is that of the chunks of one version of a file, by its path at the origin.
func (o *origin) chunksKey(path string, v driver.Version) cache.Key {
	return o.key("chunks", fmt.Sprintf("%d %d.%d %q %s", v.Size, v.Modified.Unix(), v.Modified.Nanosecond(), v.Tag, path))
}

func (r replica) chunksKey() cache.Key { return r.origin.chunksKey(r.Path, r.Version) }

func (r replica) chunkCount() int64 { return (r.Version.Size + chunkSize - 1) / chunkSize }

func (r replica) chunkLength(index int64) int {
	return int(min(chunkSize, r.Version.Size-index*chunkSize))
}

func (r replica) settled() bool { return time.Since(r.Version.Modified).Abs() >= settleTime }

// version has the checksum of the bytes if they were read whole, and else the stated one.
func (r replica) version() version {
	v := version{
		size: r.Version.Size, modified: r.Version.Modified, sha256: r.Stated,
		origin: shortHash(r.cacheName), tag: shortHash(r.Version.Tag),
	}
	if d := r.knownDigest(); d != nil {
		v.sha256 = d.sha256
	}
	return v
}

// agrees says whether two replicas of a path are no conflict.
func (r replica) agrees(other replica) bool {
	return r.Directory == other.Directory && (r.Directory || r.version().same(other.version()))
}

func (r replica) describe(path string, stale bool) *quoratev1.FileInfo {
	info := &quoratev1.FileInfo{Path: "/" + path, Directory: r.Directory, Origins: []string{r.id}, Modified: timestampOf(r.Version.Modified)}
	if !r.Directory {
		v := r.version()
		info.Size, info.Version, info.Sha256 = v.size, v.token(), v.sha256
	}
	if stale {
		info.Stale, info.Age = true, durationpb.New(ageOf(r.Seen))
	}
	return info
}

// ageOf is never negative, even if the wall clock was set back over a restart.
func ageOf(seen time.Time) time.Duration { return max(time.Since(seen), 0) }

// timestampOf returns nil for a time that is unknown, or that JSON could not show.
func timestampOf(t time.Time) *timestamppb.Timestamp {
	if stamp := timestamppb.New(t); !t.IsZero() && stamp.IsValid() {
		return stamp
	}
	return nil
}

// differ words a conflict between the replica that is served and another one.
func differ(served, other string, a, b driver.Entry) string {
	switch {
	case a.Directory && !b.Directory:
		return fmt.Sprintf("a directory on %s, a file on %s", served, other)
	case b.Directory && !a.Directory:
		return fmt.Sprintf("a file on %s, a directory on %s", served, other)
	case a.Size != b.Size:
		return fmt.Sprintf("%d bytes on %s, %d on %s", a.Size, served, b.Size, other)
	case !sameTime(a.Modified, b.Modified):
		return fmt.Sprintf("modified %s on %s, %s on %s",
			a.Modified.UTC().Format(time.RFC3339Nano), served, b.Modified.UTC().Format(time.RFC3339Nano), other)
	default:
		return fmt.Sprintf("the checksums on %s and %s differ", served, other)
	}
}
