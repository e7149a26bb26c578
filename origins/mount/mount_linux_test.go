package mount

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	quoratev1 "quorate/proto/quorate/v1"
)

func fails(t *testing.T, what string, err error, want syscall.Errno) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func open(t *testing.T, path string) *os.File {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

func TestItIsAReadOnlyFileSystem(t *testing.T) {
	m := newMember(t, newStorage(map[string][]byte{
		"/top/a": []byte("hello"), "/top/empty": {}, "/top/dir/ü b": random(1, 5000), "/outside": {1},
	}))
	dir, _ := serve(t, Config{Path: "/top"}, m)
	must(t, fstest.TestFS(os.DirFS(dir), "a", "empty", "dir/ü b"))
	info, err := os.Stat(dir + "/a")
	must(t, err)
	if info.Mode() != 0o444 || info.Size() != 5 || !info.ModTime().Equal(modified) {
		t.Errorf("got %v", fs.FormatFileInfo(info))
	}
	fails(t, "write", os.WriteFile(dir+"/a", nil, 0o644), syscall.EROFS)
	fails(t, "mkdir", os.Mkdir(dir+"/new", 0o755), syscall.EROFS)
	fails(t, "remove", os.Remove(dir+"/a"), syscall.EROFS)
	for _, name := range []string{"outside", "../outside", "dir/../../outside", "\xff"} {
		_, err := os.Stat(dir + "/" + name)
		fails(t, name, err, syscall.ENOENT)
	}
	var disk unix.Statfs_t
	must(t, unix.Statfs(dir, &disk))
	if disk.Blocks == 0 || disk.Bsize == 0 || disk.Namelen != 255 || disk.Flags&unix.ST_RDONLY == 0 {
		t.Errorf("statfs: %+v", disk)
	}
}

func TestInodeNumbersAreThoseOfPaths(t *testing.T) {
	m := newMember(t, newStorage(map[string][]byte{"/a": {1}, "/b": {1}}))
	number := func(path string) uint64 {
		info, err := open(t, path).Stat()
		must(t, err)
		return info.Sys().(*syscall.Stat_t).Ino
	}
	one, _ := serve(t, Config{}, m)
	a, b := number(one+"/a"), number(one+"/b")
	m.put("/a", []byte("another version"))
	two, _ := serve(t, Config{}, m)
	if a == b || number(two+"/b") != b || number(two+"/a") != a || number(one+"/a") != a {
		t.Fatal("they differ for one path, or are the same for two")
	}
}

func TestRefusalsAreErrorNumbersAtOnce(t *testing.T) {
	s := newStorage(map[string][]byte{"/a": {1}})
	one, two := newMember(t, s), newMember(t, s)
	dir, _ := serve(t, Config{}, one, two)
	for _, c := range []struct {
		code   codes.Code
		reason string
		want   syscall.Errno
		calls  int64
	}{
		{codes.Unavailable, "ABSENCE_NOT_PROVEN", syscall.ENOENT, 1},
		{codes.InvalidArgument, "INVALID_ARGUMENT", syscall.ENOENT, 1},
		{codes.PermissionDenied, "PERMISSION_DENIED", syscall.EACCES, 1},
		{codes.DataLoss, "PIN_MISMATCH", syscall.EIO, 1},
		{codes.Unavailable, "ORIGINS_UNAVAILABLE", syscall.EIO, 2},
	} {
		for _, m := range []*member{one, two} {
			m.failAt("stat", 0, refusal(c.code, c.reason))
			m.stats.Store(0)
		}
		_, err := os.Stat(dir + "/a")
		fails(t, c.reason, err, c.want)
		if calls := one.stats.Load() + two.stats.Load(); calls != c.calls {
			t.Errorf("%s: %d calls, want %d", c.reason, calls, c.calls)
		}
	}
}

func TestStaleFilesAreMarkedOrRefused(t *testing.T) {
	m := newMember(t, newStorage(map[string][]byte{"/a": []byte("cached")}))
	serving, _ := serve(t, Config{}, m)
	refusing, _ := serve(t, Config{RefuseStale: true}, m)
	says := func(name, want string) {
		t.Helper()
		size, err := unix.Getxattr(refusing+"/a", name, nil)
		must(t, err)
		value := make([]byte, size)
		if _, err := unix.Getxattr(refusing+"/a", name, value); err != nil || string(value) != want {
			t.Errorf("%s is %q, %v; want %q", name, value, err, want)
		}
	}
	says("user.quorate.origin", "first")
	says("user.quorate.stale", "false")
	early := open(t, refusing+"/a")
	m.stale.Store(true)
	says("user.quorate.stale", "true")
	reads(t, serving+"/a", []byte("cached"))
	_, err := os.Open(refusing + "/a")
	fails(t, "open", err, syscall.EIO)
	_, err = io.ReadAll(early)
	fails(t, "a file that became stale", err, syscall.EIO)

	names := make([]byte, 100)
	n, err := unix.Listxattr(serving+"/a", names)
	if err != nil || string(names[:n]) != "user.quorate.origin\x00user.quorate.stale\x00" {
		t.Errorf("the attributes are %q, %v", names, err)
	}
	_, err = unix.Getxattr(serving+"/a", "user.other", names)
	fails(t, "another attribute", err, syscall.ENODATA)
}

func manyFiles(n int) (*storage, []string) {
	s := newStorage(map[string][]byte{"/Thumbs.db": {}})
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("f%04d", i))
		s.put("/"+names[i], []byte{1})
	}
	return s, names
}

func TestDirectoryIsReadByPages(t *testing.T) {
	s, want := manyFiles(10*pageSize + 1)
	one, two := newMember(t, s), newMember(t, s)
	dir, _ := serve(t, Config{}, one, two)
	f := open(t, dir)
	first, err := f.Readdirnames(1)
	must(t, err)
	if n := one.lists.Load(); n > 5 {
		t.Errorf("%d pages for the first name", n)
	}
	one.server.Stop()
	rest, err := f.Readdirnames(0)
	if got := append(first, rest...); err != nil || !slices.Equal(got, want) {
		t.Fatalf("%d names, %v; want %d", len(got), err, len(want))
	}
	if n := one.stats.Load() + two.stats.Load(); n > pageSize {
		t.Errorf("%d files were asked for one by one", n)
	}
	for _, at := range []int{250, 0, 999, 100, 1001} {
		_, err := f.Seek(int64(dots+at), io.SeekStart)
		must(t, err)
		if got, err := f.Readdirnames(0); err != nil || !slices.Equal(got, want[at:]) {
			t.Errorf("from entry %d: %d names, %v", at, len(got), err)
		}
	}
	s.put("/a", []byte{})
	f.Seek(0, io.SeekStart)
	if got, err := f.Readdirnames(1); err != nil || got[0] != "a" {
		t.Errorf("after a rewind: %v, %v", got, err)
	}
	hidden, _ := serve(t, Config{Hidden: true}, two)
	if got, err := open(t, hidden).Readdirnames(1); err != nil || got[0] != "Thumbs.db" {
		t.Errorf("with hidden files: %v, %v", got, err)
	}
}

func TestListingThatBreaksOffIsAnError(t *testing.T) {
	s, _ := manyFiles(2 * pageSize)
	m := newMember(t, s)
	dir, _ := serve(t, Config{}, m)
	m.failAt("list", 1, refusal(codes.Unavailable, "ABSENCE_NOT_PROVEN"))
	_, err := os.ReadDir(dir)
	fails(t, "the second page", err, syscall.EIO)
}

func TestServeRefuses(t *testing.T) {
	needFUSE(t)
	s := newStorage(map[string][]byte{"/a": {1}})
	m, dead := newMember(t, s), newMember(t, s)
	dead.server.Stop()
	mounted, _ := serve(t, Config{}, dead, m)
	members, empty := []quoratev1.FileServiceClient{m.client}, t.TempDir()
	for want, cfg := range map[string]Config{
		"no member":       {Dir: empty},
		"is not empty":    {Dir: mounted, Members: members},
		"no such file":    {Dir: empty + "/missing", Members: members},
		"not a directory": {Dir: mounted + "/a", Members: members},
		"is a file":       {Dir: empty, Members: members, Path: "/a"},
		"NotFound":        {Dir: empty, Members: members, Path: "/b"},
		"Unavailable":     {Dir: empty, Members: []quoratev1.FileServiceClient{dead.client}},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		if err := Serve(ctx, cfg, cancel); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		cancel()
	}
}

func isMounted(t *testing.T, dir string) bool {
	mounts, err := os.ReadFile("/proc/self/mounts")
	must(t, err)
	return strings.Contains(string(mounts), " "+dir+" ")
}

func TestMountEndsThoughAFileIsOpen(t *testing.T) {
	dir, stop := serve(t, Config{}, newMember(t, newStorage(map[string][]byte{"/a": {1}})))
	f := open(t, dir+"/a")
	must(t, stop())
	_, err := io.ReadAll(f)
	fails(t, "read", err, syscall.ENOTCONN)
	if isMounted(t, dir) {
		t.Fatal("it is still mounted")
	}
}

func TestServeReturnsWhenAnotherUnmounts(t *testing.T) {
	needFUSE(t)
	m := newMember(t, newStorage(map[string][]byte{"/a": {1}}))
	cfg := Config{Dir: t.TempDir(), Members: []quoratev1.FileServiceClient{m.client}}
	must(t, Serve(t.Context(), cfg, func() { must(t, exec.Command("fusermount3", "-uz", cfg.Dir).Run()) }))
}
