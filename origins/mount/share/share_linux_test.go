package share

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"quorate/devgroup"
)

// large is more than all buffers between an origin and smbclient hold.
const large = 96 << 20

func run(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil || bytes.Contains(out, []byte("NT_STATUS")) {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return string(out)
}

func refused(t *testing.T, cmd *exec.Cmd, want string) {
	t.Helper()
	if out, _ := cmd.CombinedOutput(); !bytes.Contains(out, []byte(want)) {
		t.Errorf("%v: want %s, got\n%s", cmd.Args, want, out)
	}
}

// The steps share one plant, which the last ones break.
func TestShare(t *testing.T) {
	source := filepath.Join(t.TempDir(), "served")
	for i := range 40 {
		write(t, fmt.Sprintf("%s/tree/line %d/Rezept-ü-%d.xml", source, i%3, i), i*i*100)
	}
	firmware := write(t, source+"/tree/firmware.bin", 3<<20+1)
	one, two := write(t, source+"/one", large), write(t, source+"/second", large+1)
	write(t, source+"/Thumbs.db", 1)
	write(t, source+"/../outside", 10)
	must(t, os.Symlink("../outside", source+"/link"))
	must(t, os.Symlink("..", source+"/up"))
	p := newPlant(t, source)

	t.Run("a tree is copied", func(t *testing.T) {
		cmd := p.client(t, "recurse; prompt; mget tree")
		run(t, cmd)
		run(t, exec.Command("diff", "-r", source+"/tree", cmd.Dir+"/tree"))
		out := run(t, p.client(t, "ls"))
		if !strings.Contains(out, "0 blocks available") || strings.Contains(out, "Thumbs.db") {
			t.Errorf("the listing is\n%s", out)
		}
	})
	t.Run("a copy is resumed", func(t *testing.T) {
		// What is there already differs, to show that it is not fetched again.
		const have = 1<<20 + 7
		cmd := p.client(t, `reget tree\firmware.bin copy`)
		must(t, os.WriteFile(cmd.Dir+"/copy", make([]byte, have), 0o600))
		run(t, cmd)
		got, err := os.ReadFile(cmd.Dir + "/copy")
		if err != nil || !bytes.Equal(got, append(make([]byte, have), firmware[have:]...)) {
			t.Fatalf("%d bytes, %v", len(got), err)
		}
	})
	t.Run("only users read, and nobody writes", p.onlyUsersRead)
	t.Run("paths that leave the root are refused", p.pathsStayInside)
	t.Run("the flags of the mount", p.flags)
	t.Run("the preferred origin is killed", func(t *testing.T) {
		p.copyThrough(t, "one", one, p.origins["first"].Kill)
		counts, fetched := p.counts(t, "m1"), map[string]uint64{}
		for _, o := range counts.GetOrigins() {
			fetched[o.GetOrigin()] = o.GetFetchedBytes()
		}
		if fetched["first"] == 0 || fetched["second"] < large/4 {
			t.Fatalf("the copy did not move from one origin to the other: %v", counts)
		}
	})
	t.Run("the asked member is killed", func(t *testing.T) {
		before := p.counts(t, "m2").GetReads()
		p.copyThrough(t, "second", two, func() { must(t, p.group.Kill(t.Context(), "m1")) })
		if counts := p.counts(t, "m2"); counts.GetReads() == before {
			t.Fatalf("the next member was not asked: %v", counts)
		}
	})
	t.Run("SIGTERM unmounts, and the share is refused", func(t *testing.T) {
		busy, err := os.Open(p.mounted + "/one")
		must(t, err)
		defer busy.Close()
		must(t, p.mount.Process.Signal(syscall.SIGTERM))
		must(t, p.mount.Wait())
		if left, err := os.ReadDir(p.mounted); err != nil || len(left) > 0 {
			t.Fatalf("the directory has %v, %v", left, err)
		}
		refused(t, p.client(t, "ls"), "tree connect failed")
	})
}

// copyThrough has smbclient copy a file into a pipe, where it waits while something fails.
func (p *plant) copyThrough(t *testing.T, name string, want []byte, fail func()) {
	cmd, log := p.client(t, "get "+name+" -"), &devgroup.Output{}
	cmd.Args, cmd.Stderr = append(cmd.Args, "--stderr", "--timeout", "60"), log // as long as Windows
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	got := bytes.NewBuffer(make([]byte, 0, len(want)+bytes.MinRead))
	if _, err := io.CopyN(got, out, 1<<20); err == nil {
		fail()
		io.Copy(got, out)
	}
	if err := cmd.Wait(); err != nil || !bytes.Equal(got.Bytes(), want) {
		t.Fatalf("%d bytes that are not the file's %d, or %v\n%s", got.Len(), len(want), err, log)
	}
}

func (p *plant) onlyUsersRead(t *testing.T) {
	for user, want := range map[string]string{
		"%": "NT_STATUS_ACCESS_DENIED", "root%wrong": "NT_STATUS_LOGON_FAILURE", "guest%any": "NT_STATUS_LOGON_FAILURE",
	} {
		cmd := p.client(t, "ls")
		cmd.Args, cmd.Env = append(cmd.Args, "--user", user), os.Environ()
		refused(t, cmd, want)
	}
	for _, command := range []string{"mkdir new", "put " + p.source + "/Thumbs.db one", "del one", "rename one other"} {
		refused(t, p.client(t, command), "NT_STATUS_")
	}
}

func (p *plant) pathsStayInside(t *testing.T) {
	beside := p.mounted + "-beside"
	write(t, beside, 10)
	defer os.Remove(beside)
	for _, path := range []string{
		"link", `up\outside`, `..\outside`, "../outside", `tree\..\../outside`, `..\` + filepath.Base(beside),
		beside, `C:\outside`, "NUL", `tree\CON.txt`, "one:stream",
	} {
		cmd := p.client(t, "get "+path+" copy")
		refused(t, cmd, "NT_STATUS_")
		if _, err := os.Stat(cmd.Dir + "/copy"); err == nil {
			t.Errorf("%s was copied", path)
		}
		// smbclient tidies paths up, so the mount is also asked directly.
		if _, err := os.Stat(p.mounted + "/" + path); err == nil {
			t.Errorf("the mount has %s", path)
		}
	}
}

func (p *plant) flags(t *testing.T) {
	asNobody := func(dir string) *exec.Cmd {
		cmd := exec.Command("ls", dir)
		cmd.Dir, cmd.Env = "/", []string{"LC_ALL=C"}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		return cmd
	}
	run(t, asNobody(p.mounted))
	private, _ := p.startMount(t, "--hidden", "--stale=refuse")
	refused(t, asNobody(private), "Permission denied")
	if out := run(t, exec.Command("ls", private+"/plant")); out != "Thumbs.db\none\nsecond\ntree\n" && out != "one\nsecond\nThumbs.db\ntree\n" {
		t.Errorf("with hidden files there are\n%s", out)
	}
	for flag, want := range map[string]string{
		"--stale=maybe": "neither serve nor refuse", "--path=plant": "does not begin with /",
		"--path=/missing": "FILE_NOT_FOUND", "--path=/plant/one": "is a file", "--path=/plant/../..": "is no name",
	} {
		refused(t, exec.CommandContext(t.Context(), p.binary, "origin", "mount", t.TempDir(), "--addr", p.group.Members[0].GRPC, flag), want)
	}
}
