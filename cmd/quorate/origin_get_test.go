package main

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"sigs.k8s.io/yaml"

	quoratev1 "quorate/proto/quorate/v1"
)

const alphabet = "abcdefghijklmnopqrstuvwxyz"

var (
	errDied   = status.Error(codes.Unavailable, "the connection broke")
	errSilent = refusal(codes.Unavailable, "ORIGINS_UNAVAILABLE", "no origin answers", nil, "")
)

func holding(content string) map[string]string { return map[string]string{"/f": content} }

// contentsOfDir is each file below a directory as NAME=CONTENT, with the digest of an unfinished one left out.
func contentsOfDir(t *testing.T, dir string) string {
	t.Helper()
	var all []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		all = append(all, unfinishedName.ReplaceAllString(name, "$1.unfinished")+"="+string(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(all, " ")
}

func mustHold(t *testing.T, dir, want string) {
	t.Helper()
	if got := contentsOfDir(t, dir); got != want {
		t.Errorf("the directory holds %q, want %q", got, want)
	}
}

func TestReadGoesOnAtAnotherMember(t *testing.T) {
	for name, test := range map[string]struct {
		first       *fileMember
		flags       []string
		want, asked string
	}{
		"that dies":               {&fileMember{failure: errDied, failAt: 8}, nil, alphabet, "8+18"},
		"whose origins die":       {&fileMember{failure: errSilent, failAt: 8}, nil, alphabet, "8+18"},
		"that ends early":         {&fileMember{ends: true, failAt: 8}, nil, alphabet, "8+18"},
		"in a range":              {&fileMember{failure: errDied, failAt: 6}, []string{"--offset=2", "--length=9"}, "cdefghijk", "6+5"},
		"after all of the range":  {&fileMember{failure: errDied, failAt: 6}, []string{"--offset=2", "--length=4"}, "cdef", "26+0"},
		"in a range past the end": {&fileMember{failure: errDied, failAt: 24}, []string{"--offset=20", "--length=100"}, "uvwxyz", "24+2"},
	} {
		t.Run(name, func(t *testing.T) {
			second := &fileMember{files: holding(alphabet)}
			test.first.files, test.first.sum = holding(alphabet), sumOf(alphabet)
			stdout, stderr := typedAt(t, []*fileMember{test.first, second}, exitDone, append([]string{"cat", "f"}, test.flags...)...)
			if stdout != test.want || second.asked() != test.asked+" v-"+alphabet {
				t.Errorf("printed %q, and asked the second for %s", stdout, second.asked())
			}
			mustHave(t, stderr, "/f: the read at 127.0.0.1:")
		})
	}
}

func TestSilentOriginsAreTriedOnceAtEachMember(t *testing.T) {
	members := []*fileMember{{files: holding("a"), failure: errSilent}, {files: holding("a"), failure: errSilent}}
	for _, verb := range []string{"cat", "stat"} {
		_, stderr := typedAt(t, members, exitPrecondition, verb, "/f")
		mustHave(t, stderr, "reason ORIGINS_UNAVAILABLE")
	}
	for i, m := range members {
		if m.mu.Lock(); len(m.reads) != 1 || m.stats != 1 {
			t.Errorf("member %d had %d reads and %d stats", i, len(m.reads), m.stats)
		}
		m.mu.Unlock()
	}
	// A member that fails for another reason is asked until the time is over.
	_, stderr := typedAt(t, []*fileMember{{files: holding("a"), failure: errDied}}, exitPrecondition, "cat", "/f", "--timeout=100ms")
	mustHave(t, stderr, "the connection broke")
}

func TestGetNeverMixesVersions(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "f"), []byte("before"), 0o600); err != nil {
		t.Fatal(err)
	}
	old, changed := &fileMember{files: holding(alphabet), failure: errSilent, failAt: 8}, &fileMember{files: holding(strings.ToUpper(alphabet))}
	_, stderr := typedAt(t, []*fileMember{old, changed}, exitPrecondition, "get", "/f", dir)
	mustHave(t, stderr, "VERSION_CHANGED", "the same command fetches the new version")
	mustHold(t, dir, "f=before")

	typedAt(t, []*fileMember{old}, exitPrecondition, "get", "/f", dir)
	mustHold(t, dir, "f=before f.unfinished=abcdefgh")
	typedAt(t, []*fileMember{changed}, exitDone, "get", "/f", dir)
	mustHold(t, dir, "f="+strings.ToUpper(alphabet))
	if info, err := os.Stat(filepath.Join(dir, "f")); err != nil || !info.ModTime().Equal(fileTime) || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %+v, %v", info, err)
	}
}

func TestGetResumesAndChecks(t *testing.T) {
	dir := t.TempDir()
	// Its unfinished name is cut within a character.
	name := "x" + strings.Repeat("ä", 127)
	target := filepath.Join(dir, name)
	broken := []*fileMember{{files: holding(alphabet), failure: errSilent, failAt: 8}}
	_, stderr := typedAt(t, broken, exitPrecondition, "get", "/f", target)
	mustHave(t, stderr, "8 B are kept in ", "the same command goes on from there")
	whole := &fileMember{files: holding(alphabet), sum: sumOf(alphabet)}
	stdout, _ := typedAt(t, []*fileMember{whole}, exitDone, "get", "/f", target)
	mustHave(t, stdout, ": 26 B, the copy of nas, resumed after 8 B, SHA-256 checked")
	mustHave(t, whole.asked(), "8+18 v-"+alphabet)
	mustHold(t, dir, name+"="+alphabet)

	// What was kept is checked too, and is not used a second time.
	dir = t.TempDir()
	typedAt(t, broken, exitPrecondition, "get", "/f", dir)
	kept, _ := filepath.Glob(filepath.Join(dir, "*"))
	if err := os.WriteFile(kept[0], []byte("damaged!"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, stderr = typedAt(t, []*fileMember{whole}, exitRemote, "get", "/f", dir)
	mustHave(t, stderr, "should have "+sumOf(alphabet))
	mustHold(t, dir, "")
	_, stderr = typedAt(t, []*fileMember{{files: holding("other"), sum: sumOf(alphabet)}}, exitRemote, "cat", "/f")
	mustHave(t, stderr, "should have "+sumOf(alphabet))
}

func TestGetStaysInItsTarget(t *testing.T) {
	top := t.TempDir()
	target := filepath.Join(top, "target")
	m := &fileMember{
		files: map[string]string{"/d/a": "1", "/d/z": "2", "/d/sub/b": "3", "/up": "4"},
		lists: map[string][]*quoratev1.ListFilesResponse{
			"/d": {pageOf("/d", "../", "./", "a", "gone", "locked/"), pageOf("/d", "sub/", "z")}, "/d/sub": {pageOf("/d/sub", "b")}, "/": {pageOf("", "up")},
		},
	}
	stdout, stderr := typedAt(t, []*fileMember{m}, exitRemote, "get", "-r", "/d", target)
	mustHave(t, stdout, "fetched 3 files, 3 B; 0 were there already")
	mustHave(t, stderr, `"/d/.." has no name`, "/d/gone: no such file", "/d/locked: denied", "4 paths could not be read")
	mustHold(t, top, "target/a=1 target/sub/b=3 target/z=2")

	// A link in the target is not followed out of it, be it in the place of a directory or of a file.
	for link, to := range map[string]string{"sub": top, "a": filepath.Join(top, "a")} {
		target := filepath.Join(top, "with-"+link)
		if err := os.Mkdir(target, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(to, filepath.Join(target, link)); err != nil {
			t.Fatal(err)
		}
		_, stderr = typedAt(t, []*fileMember{m}, exitLocal, "get", "-r", "/d", target)
		mustHave(t, stderr, "write "+filepath.Join(target, link))
	}
	mustHold(t, top, "target/a=1 target/sub/b=3 target/z=2 with-sub/a=1")
}

func TestGetFetchesAgainWhatDiffersFromItsChecksum(t *testing.T) {
	dir, lists := t.TempDir(), map[string][]*quoratev1.ListFilesResponse{"/": {pageOf("", "f")}}
	typedAt(t, []*fileMember{{files: holding("old"), lists: lists}}, exitDone, "get", "-r", "/", dir)
	// Size and time are the same.
	changed := []*fileMember{{files: holding("new"), lists: lists, sum: sumOf("new")}}
	typedAt(t, changed, exitDone, "get", "-r", "/", dir)
	mustHold(t, dir, "f=new")
	stdout, _ := typedAt(t, changed, exitDone, "get", "-r", "/", dir)
	mustHave(t, stdout, "fetched 0 files, 0 B; 1 were there already")
}

func TestLsPrintsAllPagesSafely(t *testing.T) {
	pages := []*quoratev1.ListFilesResponse{pageOf("", "a\x1b[2Jb", "empty/"), pageOf(""), pageOf("", "gpj.\u202eexe", "zäh")}
	for _, page := range pages {
		page.Silent = []*quoratev1.SilentOrigin{{Origin: "nas", Error: "refused\u009b2J"}}
	}
	m := []*fileMember{{lists: map[string][]*quoratev1.ListFilesResponse{"/": pages, "/empty": {pageOf("")}}}}
	stdout, stderr := typedAt(t, m, exitDone, "ls")
	if want := `"a\x1b[2Jb"` + "\nempty/\n" + `"gpj.\u202eexe"` + "\nzäh\n"; stdout != want {
		t.Errorf("got %q, want %q", stdout, want)
	}
	if want := "quorate: origin nas did not answer, so files may be missing: refused 2J\n"; stderr != want {
		t.Errorf("got %q, want %q", stderr, want)
	}
	for format, parse := range map[string]func([]byte, any) error{
		outputJSON: json.Unmarshal, outputYAML: func(raw []byte, into any) error { return yaml.Unmarshal(raw, into) },
	} {
		for dir, want := range map[string][2]int{"/": {4, 1}, "/empty": {0, 0}} {
			var got struct{ Files, Silent []any }
			stdout, _ := typedAt(t, m, exitDone, "ls", "-R", dir, "-o", format)
			if err := parse([]byte(stdout), &got); err != nil || got.Files == nil || got.Silent == nil || [2]int{len(got.Files), len(got.Silent)} != want {
				t.Errorf("%s of %s: %v\n%s", format, dir, err, stdout)
			}
		}
	}
}
