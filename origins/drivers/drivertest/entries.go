package drivertest

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"quorate/origins/driver"
)

func emptyRoot(s *suite) {
	s.must(s.driver.Check(s.ctx))
	if root, err := s.driver.Stat(s.ctx, ""); err != nil || !root.Directory {
		s.Errorf("Stat of the root: %+v, %v", root, err)
	}
	s.lists("")
}

// lists checks that a directory has exactly these names, and returns its entries.
func (s *suite) lists(dir string, want ...string) map[string]driver.Entry {
	s.Helper()
	all := s.entries(dir)
	got := slices.Sorted(maps.Keys(all))
	if want = slices.Sorted(slices.Values(want)); !slices.Equal(got, want) {
		s.Errorf("List(%q) has %d names, want %d:\n got %q\nwant %q",
			dir, len(got), len(want), got[:min(len(got), 30)], want[:min(len(want), 30)])
	}
	return all
}

func (s *suite) describes(e driver.Entry, name string, size int) {
	s.Helper()
	if e.Name != name || e.Directory || e.Size != int64(size) ||
		e.Modified.Sub(written).Abs() >= max(s.Clock, time.Microsecond) {
		s.Errorf("got %+v, want the file %q of %d bytes, modified %v", e, name, size, written)
	}
}

func stat(s *suite) {
	data := content(1, 1234)
	s.write("stat/in/file.bin", data)
	file, err := s.driver.Stat(s.ctx, "stat/in/file.bin")
	s.must(err)
	s.describes(file, "file.bin", len(data))
	if sum := fmt.Sprintf("%x", sha256.Sum256(data)); file.SHA256 != "" && file.SHA256 != sum {
		s.Errorf("the checksum is %q, want none or %q", file.SHA256, sum)
	}
	s.reads("stat/in/file.bin", file.Version, 0, data)
	s.driver = s.open()
	if again := s.version("stat/in/file.bin"); !again.Is(file.Version) {
		s.Errorf("after a read, another driver has the version %+v, want %+v", again, file.Version)
	}
	for path, name := range map[string]string{"stat": "stat", "stat/in": "in"} {
		if dir, err := s.driver.Stat(s.ctx, path); err != nil || !dir.Directory || dir.Name != name {
			s.Errorf("Stat(%q): %+v, %v", path, dir, err)
		}
	}
}

func list(s *suite) {
	s.write("list/a", content(1, 10))
	s.write("list/zero", nil)
	s.write("list/sub/b", content(2, 20))
	s.write("list/sub/deep/er/c", content(3, 30))
	s.write("list/sub.txt", nil)
	s.write("listing/other", nil)
	top := s.lists("list", "a", "zero", "sub", "sub.txt")
	s.describes(top["a"], "a", 10)
	s.describes(top["zero"], "zero", 0)
	s.describes(s.lists("list/sub", "b", "deep")["b"], "b", 20)
	if !top["sub"].Directory || !s.lists("list/sub/deep", "er")["er"].Directory || !s.entries("")["list"].Directory {
		s.Error("a directory is not listed as one")
	}
	s.must(os.Remove(s.file("list/a")))
	s.write("list/new", nil)
	s.lists("list", "new", "zero", "sub", "sub.txt")
	if !s.Objects {
		s.must(os.Mkdir(s.file("list/empty"), 0o755))
		s.lists("list/empty")
		s.lists("list", "empty", "new", "zero", "sub", "sub.txt")
	}
}

func listMany(s *suite) {
	var want []string
	for i := range 2500 {
		want = append(want, fmt.Sprintf("entry-%04d.csv", i))
		s.write("many/"+want[i], nil)
	}
	s.lists("many", want...)
}

func names(s *suite) {
	all := []string{
		"with blank.txt", " leading", "100%.txt", "%41%2F", "a+b", "a b", "#1", "what?x=1&y", "semi;colon",
		"it's", "[a]{b}(c)", "~$lock", ".hidden", "a..b", "-rf", "Größe.xml", "cafe\u0301", "配方", "🏭",
		strings.Repeat("long", 50),
	}
	if s.WindowsNames {
		all = slices.DeleteFunc(all, func(name string) bool { return strings.ContainsAny(name, `"*:<>?|`) })
	}
	for i, name := range all {
		s.write("names/files/"+name, content(byte(i), 10+i))
		s.write("names/dirs/"+name+"/in", nil)
	}
	listed := s.lists("names/files", all...)
	s.lists("names/dirs", all...)
	for i, name := range all {
		s.describes(listed[name], name, 10+i)
		entry, err := s.driver.Stat(s.ctx, "names/files/"+name)
		if err != nil {
			s.Errorf("Stat of %q: %v", name, err)
			continue
		}
		s.describes(entry, name, 10+i)
		s.reads("names/files/"+name, entry.Version, 0, content(byte(i), 10+i))
		s.lists("names/dirs/"+name, "in")
	}
}

func notFound(s *suite) {
	s.write("found/file", content(1, 10))
	version := s.version("found/file")
	for _, path := range []string{"absent", "found/absent", "found/fil", "foun", "absent/file", "found/file/below"} {
		s.allFail(s.ctx, path, version, driver.ErrNotFound)
	}
	s.listFails(s.ctx, "found/file", driver.ErrNotFound)
	s.readFails(s.ctx, "found", version, driver.ErrNotFound, driver.ErrChanged, driver.ErrDenied)
	s.must(s.driver.Check(s.ctx))
}
