package s3

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"quorate/origins/driver"
)

// versionOf reads the answer to a HEAD or GET. The tag has the time of the upload before the ETag,
// since a gateway has no ETag, or an old one, for a file that was written behind its back.
func versionOf(object minio.ObjectInfo) driver.Version {
	version := driver.Version{
		Size:     object.Size,
		Modified: uploaded(object),
		Tag:      strconv.FormatInt(object.LastModified.Unix(), 10) + " " + object.ETag,
		SHA256:   checksum(object),
	}
	if modified, ok := parseMtime(object.Metadata.Get("X-Amz-Meta-Mtime")); ok {
		version.Modified = modified
	}
	return version
}

func etagOf(version driver.Version) string {
	_, etag, _ := strings.Cut(version.Tag, " ")
	return etag
}

// uploaded drops the milliseconds, which listings have and headers don't.
func uploaded(object minio.ObjectInfo) time.Time { return object.LastModified.Truncate(time.Second) }

// checksum prefers the one that the server has checked. That of an upload in parts is one of the
// parts' checksums, and is no use.
func checksum(object minio.ObjectInfo) string {
	sum, err := base64.StdEncoding.DecodeString(object.ChecksumSHA256)
	whole := object.ChecksumMode == "FULL_OBJECT" || object.ChecksumMode == "" && !strings.Contains(object.ETag, "-")
	if err != nil || len(sum) != sha256.Size || !whole {
		sum, err = hex.DecodeString(object.Metadata.Get("X-Amz-Meta-Sha256"))
	}
	if err != nil || len(sum) != sha256.Size {
		return ""
	}
	return hex.EncodeToString(sum)
}

// parseMtime reads what rclone leaves: seconds since 1970, with a fraction or without.
func parseMtime(text string) (time.Time, bool) {
	const digits = 9
	whole, fraction, _ := strings.Cut(text, ".")
	// 37 bits end in the year 6325, which any timestamp can hold.
	seconds, err := strconv.ParseUint(whole, 10, 37)
	if err != nil || strings.Trim(fraction, "0123456789") != "" {
		return time.Time{}, false
	}
	nanoseconds, _ := strconv.Atoi((fraction + strings.Repeat("0", digits))[:digits])
	return time.Unix(int64(seconds), int64(nanoseconds)).UTC(), true
}
