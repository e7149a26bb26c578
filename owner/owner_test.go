package owner

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// theirs returns a directory of another user where the test is root, and else one of its own.
func theirs(t *testing.T) (string, Owner) {
	t.Helper()
	dir := t.TempDir()
	if os.Geteuid() == 0 {
		must(t, os.Chown(dir, 4242, 4343))
	}
	o, err := Of(filepath.Join(dir, "not", "there"))
	must(t, err)
	return dir, o
}

func wants(t *testing.T, path string, o Owner, mode os.FileMode) {
	t.Helper()
	info, err := os.Lstat(path)
	must(t, err)
	if ownerOf(info) != o || info.Mode().Perm() != mode {
		t.Errorf("%s is of %v with mode %o, want %v and %o", path, ownerOf(info), info.Mode().Perm(), o, mode)
	}
}

func rewrite(t *testing.T, name string) {
	t.Helper()
	fresh, err := os.CreateTemp(filepath.Dir(name), "")
	must(t, err)
	must(t, Keep(fresh, name))
	must(t, fresh.Close())
	must(t, os.Rename(fresh.Name(), name))
}

func TestRewrittenFileKeepsOwnerAndMode(t *testing.T) {
	dir, o := theirs(t)
	file := filepath.Join(dir, "a", "b", "list")
	must(t, MkdirAll(filepath.Dir(file), 0o700))
	rewrite(t, file)
	wants(t, filepath.Join(dir, "a"), o, 0o700)
	wants(t, file, o, 0o600)
	if os.Geteuid() == 0 {
		o = Owner{4444, 4545}
		must(t, os.Chown(file, o.user, o.group))
	}
	must(t, os.Chmod(file, 0o640))
	rewrite(t, file)
	wants(t, file, o, 0o640)

	// Anybody may have put a file into such a directory.
	must(t, os.Chmod(filepath.Dir(file), 0o777|os.ModeSticky))
	rewrite(t, file)
	mine, err := Of(t.TempDir())
	must(t, err)
	wants(t, file, mine, 0o600)
}

func TestGiveFollowsNoLinks(t *testing.T) {
	_, o := theirs(t)
	dir, outside := t.TempDir(), filepath.Join(t.TempDir(), "outside")
	mine, err := Of(dir)
	must(t, err)
	must(t, os.WriteFile(outside, nil, 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
	must(t, os.Symlink(outside, filepath.Join(dir, "link")))
	must(t, os.Chmod(dir, 0o700))
	must(t, o.Give(dir))
	wants(t, dir, o, 0o700)
	wants(t, filepath.Join(dir, "file"), o, 0o600)
	wants(t, outside, mine, 0o600)
}

func TestExposed(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	must(t, Exposed(file))
	must(t, os.WriteFile(file, nil, 0o640))
	must(t, Exposed(file))
	must(t, os.Chmod(file, 0o644))
	if err := Exposed(file); err == nil || !strings.Contains(err.Error(), "(mode 0644): run `chmod o-rwx "+file+"`") {
		t.Error(err)
	}
}
