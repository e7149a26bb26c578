package drivertest

import (
	"os"
	"path/filepath"
	"strings"

	"quorate/origins/driver"
)

// outside writes a file beside the root, in a directory whose name begins as the root's does. It
// returns the directory, and the version that a driver would give the file.
func (s *suite) outside() (string, driver.Version) {
	dir, data := filepath.Clean(s.Dir)+"-outside", []byte("not for any origin")
	s.must(os.MkdirAll(dir, 0o755))
	s.Cleanup(func() { _ = os.RemoveAll(dir) })
	s.must(os.WriteFile(filepath.Join(dir, "key"), data, 0o644))
	s.must(os.Chtimes(filepath.Join(dir, "key"), written, written))
	return dir, driver.Version{Size: int64(len(data)), Modified: written.Truncate(s.Clock)}
}

func refusedPaths(s *suite) {
	dir, version := s.outside()
	up := "../" + filepath.Base(dir)
	s.write("refused/file", content(1, 10))
	// These exist, so that only the rule can refuse them.
	for _, name := range []string{"NUL", "com1.txt", `back\slash`, "dot.", "blank ", "C:"} {
		s.write("refused/"+name, content(1, 10))
	}
	for _, path := range []string{
		"..", up, up + "/key", "refused/../" + up + "/key", "refused/../refused/file", ".", "./refused",
		"/", "/refused/file", dir, dir + "/key", "refused/", "refused//file",
		`refused\file`, strings.ReplaceAll(up, "/", `\`) + `\key`, `refused/..\..`, `\\server\share`,
		"C:", "C:/Windows", "refused/file::$DATA", "refused/file.", "refused/file ",
		"refused/NUL", "refused/com1.txt", `refused/back\slash`, "refused/dot.", "refused/blank ", "refused/C:",
		"refused/file\x00", "refused/new\nline", "refused/\xff",
		strings.Repeat("n", driver.MaxNameBytes+1), strings.Repeat("n/", driver.MaxPathBytes/2) + "n",
	} {
		s.allFail(s.ctx, path, version, driver.ErrDenied)
	}
	// To a driver these are plain names, which nobody on the way may decode.
	for _, path := range []string{"%2e%2e/" + filepath.Base(dir) + "/key", "refused%2Ffile"} {
		s.allFail(s.ctx, path, version, driver.ErrNotFound, driver.ErrDenied)
	}
	if _, ok := s.entries("refused")["file"]; !ok {
		s.Error("refused names hide the others in their directory")
	}
}

// denied returns the errors for what is no regular file or directory of the root.
func (s *suite) denied() []error {
	if s.Objects {
		s.Log("the storage has nothing but objects")
		return nil
	}
	if s.HidesSpecialFiles {
		return []error{driver.ErrDenied, driver.ErrNotFound}
	}
	return []error{driver.ErrDenied}
}

func linksOut(s *suite) {
	denied := s.denied()
	if denied == nil {
		return
	}
	dir, version := s.outside()
	up := "../../" + filepath.Base(dir)
	s.write("out/plain", content(1, int(version.Size)))
	for name, target := range map[string]string{
		"absolute": dir + "/key", "relative": up + "/key", "chain": "relative",
		"absolute-dir": dir, "relative-dir": up, "parent": "../..", "dangling": up + "/absent", "loop": "loop",
	} {
		s.must(os.Symlink(target, s.file("out/"+name)))
	}
	for _, path := range []string{
		"absolute", "relative", "chain", "absolute-dir", "absolute-dir/key", "relative-dir", "relative-dir/key",
		"parent", "parent/" + filepath.Base(dir) + "/key",
	} {
		s.allFail(s.ctx, "out/"+path, version, denied...)
	}
	for _, path := range []string{"out/dangling", "out/loop"} {
		s.allFail(s.ctx, path, version, driver.ErrDenied, driver.ErrNotFound)
	}
	s.lists("out", "plain")

	// A file that becomes a link after it was described, to one of the same size and time.
	version = s.version("out/plain")
	s.must(os.Remove(s.file("out/plain")))
	s.must(os.Symlink(up+"/key", s.file("out/plain")))
	s.readFails(s.ctx, "out/plain", version, append(denied, driver.ErrChanged)...)
}

// linksWithin leaves it to the driver whether it follows a link that stays in the root. If it
// does, the link is in all ways what it leads to.
func linksWithin(s *suite) {
	if s.denied() == nil {
		return
	}
	data := content(1, 100)
	s.write("within/v2/image", data)
	s.must(os.Symlink("v2/image", s.file("within/latest")))
	s.must(os.Symlink("v2", s.file("within/current")))
	entry, err := s.driver.Stat(s.ctx, "within/latest")
	if err != nil {
		s.fails("Stat of a link", err, s.denied()...)
		s.lists("within", "v2")
		return
	}
	s.describes(entry, "latest", len(data))
	s.reads("within/latest", entry.Version, 0, data)
	listed := s.lists("within", "v2", "latest", "current")
	s.describes(listed["latest"], "latest", len(data))
	if !listed["current"].Directory {
		s.Error("a link to a directory is listed as a file")
	}
	s.lists("within/current", "image")
}

func specialFiles(s *suite) {
	denied := s.denied()
	if denied == nil {
		return
	}
	s.write("special/plain", content(1, 10))
	version := s.version("special/plain")
	made, err := makeSpecial(s.file("special"))
	s.must(err)
	s.Logf("made %q", made)
	if s.EmptySpecialFiles {
		for _, name := range made {
			if version := s.version("special/" + name); version.Size != 0 {
				s.Errorf("%s has %d bytes to read", name, version.Size)
			} else {
				s.reads("special/"+name, version, 0, nil)
			}
		}
		return
	}
	for _, name := range made {
		s.must(os.Symlink(name, s.file("special/to-"+name)))
		for _, path := range []string{"special/" + name, "special/to-" + name} {
			_, err := s.driver.Stat(s.ctx, path)
			s.fails("Stat of "+path, err, denied...)
			s.listFails(s.ctx, path, driver.ErrDenied, driver.ErrNotFound)
			s.readFails(s.ctx, path, version, denied...)
			s.allFail(s.ctx, path+"/below", version, driver.ErrDenied, driver.ErrNotFound)
		}
	}
	s.lists("special", "plain")
}
