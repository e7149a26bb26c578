package driver

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits of paths.
const (
	MaxPathBytes = 4096
	MaxNameBytes = 1024
)

// CheckPath refuses, with ErrDenied, a relative path that could mean another file on some storage.
// The rules are the same for all, so that a path means one thing on every replica.
func CheckPath(path string) error {
	if len(path) > MaxPathBytes {
		return fmt.Errorf("%w: the path has more than %d bytes", ErrDenied, MaxPathBytes)
	}
	if path == "" {
		return nil
	}
	for name := range strings.SplitSeq(path, "/") {
		if err := CheckName(name); err != nil {
			return err
		}
	}
	return nil
}

// CheckName is CheckPath for one element. A file whose name fails is not in the tree.
func CheckName(name string) error {
	var why string
	switch {
	case name == "":
		why = "is empty: use single slashes between names"
	case name == "." || name == "..":
		why = "is no name: give the whole path"
	case len(name) > MaxNameBytes:
		return fmt.Errorf("%w: a name has more than %d bytes", ErrDenied, MaxNameBytes)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		why = "has control characters, or is not UTF-8"
	case strings.ContainsAny(name, `/\`):
		why = "has a backslash or slash: separate names by /"
	case len(name) >= 2 && name[1] == ':' && unicode.IsLetter(rune(name[0])) || strings.Contains(name, ":$"):
		why = "is a drive or a stream of Windows"
	case strings.HasSuffix(name, ".") || strings.HasSuffix(name, " "):
		why = "ends in a dot or blank, which Windows drops"
	case isDevice(name):
		why = "is a device of Windows"
	default:
		return nil
	}
	return fmt.Errorf("%w: %q %s", ErrDenied, name, why)
}

func isDevice(name string) bool {
	if i := strings.IndexAny(name, ".:"); i >= 0 {
		name = name[:i]
	}
	if name = strings.TrimRight(name, " "); len(name) > len("CONOUT$") {
		return false
	}
	switch name = strings.ToUpper(name); name {
	case "CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$":
		return true
	}
	port := strings.HasPrefix(name, "COM") || strings.HasPrefix(name, "LPT")
	return port && utf8.RuneCountInString(name) == 4 && strings.Contains("123456789¹²³", name[3:])
}

// Join joins relative paths, either of which may be the root.
func Join(dir, name string) string {
	if dir == "" || name == "" {
		return dir + name
	}
	return dir + "/" + name
}

// Split returns the directory and the last element of a relative path.
func Split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	return path[:max(i, 0)], path[i+1:]
}
