package web

import (
	"fmt"
	"strconv"
	"strings"
)

// part is what of a file is sent.
type part struct {
	offset, length int64
	// partial is set if it is sent as a range, even one that is the whole.
	partial bool
}

// parseRange returns the part that a header Range asks for. Several ranges, or another unit than
// bytes, get the whole.
func parseRange(header string, size int64) (part, error) {
	unit, spec, _ := strings.Cut(header, "=")
	if !strings.EqualFold(unit, "bytes") || strings.Contains(spec, ",") {
		return part{length: size}, nil
	}
	from, to, dash := strings.Cut(strings.TrimSpace(spec), "-")
	first, hasFirst := position(from)
	last, hasLast := position(to)
	switch {
	case from == "" && hasLast && last > 0 && size == 0:
		return part{}, nil // No Content-Range can say that.
	case from == "" && hasLast:
		first, last = max(size-last, 0), size
	case hasFirst && dash && to == "":
		last = size
	case !hasFirst || !hasLast || last < first:
		return part{}, fmt.Errorf("%w: give bytes=FIRST-LAST, bytes=FIRST- or bytes=-COUNT", errRange)
	}
	if first >= size {
		return part{}, fmt.Errorf("%w: it begins past the end of the file's %d bytes", errRange, size)
	}
	return part{first, min(last, size-1) - first + 1, true}, nil
}

// position parses digits. What is too large for 64 bits is past every end.
func position(digits string) (int64, bool) {
	if digits == "" || strings.Trim(digits, "0123456789") != "" {
		return 0, false
	}
	n, _ := strconv.ParseInt(digits, 10, 64) // Beyond its range it gives the largest.
	return n, true
}
