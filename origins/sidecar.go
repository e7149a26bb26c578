package origins

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"strings"
	"time"

	"quorate/origins/driver"
)

const (
	// sidecarSuffix makes the name of the file that states another's SHA-256.
	sidecarSuffix = ".sha256"
	// MaxSidecarBytes is the size above which such a file is ignored.
	MaxSidecarBytes = 4096
)

// readSidecar fills in the checksum that stands beside a file. A sidecar that is older than its
// file is of an earlier version, and is ignored.
func (c candidate) readSidecar(ctx context.Context, r, last *record) error {
	path := r.Path + sidecarSuffix
	if strings.HasSuffix(r.Path, sidecarSuffix) || driver.CheckPath(path) != nil {
		return nil
	}
	entry, err := c.driver.Stat(ctx, path)
	if err != nil {
		return unlessAboutThePath(ctx, err)
	}
	if entry.Directory || entry.Size > MaxSidecarBytes || entry.Modified.Before(r.Version.Modified.Truncate(time.Second)) {
		return nil
	}
	if r.Sidecar = entry.Version; last != nil && last.Sidecar.Is(r.Sidecar) && last.Version.Is(r.Version) {
		r.Stated = last.Stated
		return nil
	}
	var text bytes.Buffer
	if err := c.driver.Read(ctx, path, entry.Version, 0, entry.Size, &text); err != nil {
		r.Sidecar = driver.Version{}
		return unlessAboutThePath(ctx, err)
	}
	r.Stated = parseSidecar(text.Bytes())
	return nil
}

// unlessAboutThePath keeps only the errors which mean that the origin is gone: a sidecar that can't
// be read must not hide its file.
func unlessAboutThePath(ctx context.Context, err error) error {
	if ctx.Err() != nil || errors.Is(err, driver.ErrUnreachable) {
		return err
	}
	return nil
}

// parseSidecar returns the one SHA-256 in the output of sha256sum, shasum --tag, certutil or
// Get-FileHash, and "" if there is none or several.
func parseSidecar(text []byte) string {
	// Dropping what is not ASCII text reads UTF-16 and byte-order marks too.
	var ascii []byte
	for _, b := range text {
		if b != 0 && b < 0x80 {
			ascii = append(ascii, b)
		}
	}
	var sum string
	for word := range strings.FieldsSeq(strings.ToLower(string(ascii))) {
		if b, err := hex.DecodeString(word); err == nil && len(b) == 32 {
			if sum != "" && sum != word {
				return ""
			}
			sum = word
		}
	}
	return sum
}
