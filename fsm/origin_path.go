package fsm

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Limits of paths in the tree and in an origin, without the first slash.
const (
	MaxPathBytes = 4096
	MaxNameBytes = 1024
)

// The functions of this file return what is wrong with a path, and nothing if it is right. The rules
// for names are those of origins/driver.CheckPath, without Unicode's tables; a fuzz test holds the
// two together.

// wrongTreePath is for a path of the tree, such as /recipes.
func wrongTreePath(path string) string {
	rest, ok := strings.CutPrefix(path, "/")
	if !ok {
		return quote(path) + " is not absolute: begin it with /"
	}
	return wrongRelativePath(rest)
}

// wrongRelativePath is for a path below a root; empty is the root.
func wrongRelativePath(path string) string {
	if len(path) > MaxPathBytes {
		return fmt.Sprintf("the path has more than %d bytes", MaxPathBytes)
	}
	if path == "" {
		return ""
	}
	for name := range strings.SplitSeq(path, "/") {
		if why := wrongName(name); why != "" {
			return why
		}
	}
	return ""
}

func wrongName(name string) string {
	switch {
	case name == "":
		return "a name is empty: use single slashes between names, and none at the end"
	case name == "." || name == "..":
		return quote(name) + " is no name: give the whole path"
	case len(name) > MaxNameBytes:
		return fmt.Sprintf("a name has more than %d bytes", MaxNameBytes)
	case !printable(name):
		return quote(name) + " has control characters, or is not UTF-8"
	case strings.Contains(name, `\`):
		return quote(name) + " has a backslash: separate names by /"
	case len(name) >= 2 && name[1] == ':' && isLetter(name[0]) || strings.Contains(name, ":$"):
		return quote(name) + " is a drive or a stream of Windows"
	case strings.HasSuffix(name, ".") || strings.HasSuffix(name, " "):
		return quote(name) + " ends in a dot or blank, which Windows drops"
	case windowsDevice(name):
		return quote(name) + " is a device of Windows"
	}
	return ""
}

// wrongHostPath is for a directory of a machine, whose names may be any.
func wrongHostPath(path string) string {
	rest, ok := strings.CutPrefix(path, "/")
	switch {
	case !ok:
		return "give an absolute path, which begins with /"
	case len(rest) > MaxPathBytes:
		return fmt.Sprintf("the path has more than %d bytes", MaxPathBytes)
	case !printable(path):
		return "the path has control characters, or is not UTF-8"
	case rest == "":
		return ""
	}
	for name := range strings.SplitSeq(rest, "/") {
		if name == "" || name == "." || name == ".." {
			return quote(path) + " is not clean: leave out . and .., double slashes, and a slash at the end"
		}
	}
	return ""
}

// printable says whether a text is UTF-8 without control characters.
func printable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r >= 0x7f && r < 0xa0 })
}

func isLetter(c byte) bool { return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' }

func windowsDevice(name string) bool {
	if i := strings.IndexAny(name, ".:"); i >= 0 {
		name = name[:i]
	}
	if name = strings.TrimRight(name, " "); len(name) > len("CONOUT$") {
		return false
	}
	name = strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return r - 'a' + 'A'
		case r == 'ı': // Its capital is I.
			return 'I'
		}
		return r
	}, name)
	switch name {
	case "CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$":
		return true
	}
	port := strings.HasPrefix(name, "COM") || strings.HasPrefix(name, "LPT")
	return port && utf8.RuneCountInString(name) == 4 && strings.Contains("123456789¹²³", name[3:])
}
