package origins

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"quorate/origins/driver"
)

// parsePath makes a path of the tree into the form that is used inside: NFC, without the first and
// last slash, and "" for the root.
func parsePath(path string) (string, error) {
	inside := strings.TrimPrefix(path, "/")
	if len(inside) > 1 {
		inside = strings.TrimSuffix(inside, "/")
	}
	inside = norm.NFC.String(inside)
	if err := driver.CheckPath(inside); err != nil {
		return "", fmt.Errorf("%w path: %s", ErrInvalid, strings.TrimPrefix(err.Error(), driver.ErrDenied.Error()+": "))
	}
	return inside, nil
}

// registered is parsePath for a path of the registry, which was checked there.
func registered(path string) string { return norm.NFC.String(strings.Trim(path, "/")) }

// below returns path relative to dir, if it is dir or lies in it.
func below(dir, path string) (string, bool) {
	switch {
	case dir == "":
		return path, true
	case dir == path:
		return "", true
	case len(path) > len(dir) && path[len(dir)] == '/' && strings.HasPrefix(path, dir):
		return path[len(dir)+1:], true
	}
	return "", false
}

// fold returns what all spellings of a name have in common.
func fold(name string) string {
	if isASCII(name) {
		return strings.ToLower(name)
	}
	return strings.ToLower(strings.ToUpper(norm.NFC.String(name)))
}

// PinKey returns the key of an absolute path among the pins, which all its spellings share.
func PinKey(path string) string { return fold(path) }

func isASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

var (
	hiddenNames = []string{
		"thumbs.db", "desktop.ini", ".ds_store", ".snapshot", "~snapshot", ".zfs", "@eadir", "#recycle",
		"$recycle.bin", "system volume information", "lost+found",
	}
	hiddenPrefixes = []string{"~$", "._", ".~lock.", ".nfs", ".trash"}
)

// isHidden says whether a folded name is one that desktops and file servers leave behind.
func isHidden(folded string) bool {
	return slices.Contains(hiddenNames, folded) ||
		slices.ContainsFunc(hiddenPrefixes, func(prefix string) bool { return strings.HasPrefix(folded, prefix) })
}

func firstName(path string) string {
	name, _, _ := strings.Cut(path, "/")
	return name
}
