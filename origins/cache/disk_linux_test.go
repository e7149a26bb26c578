package cache

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// childDir tells a test that it is the child process, and where it works.
const childDir = "CACHE_TEST_DIR"

func child(t *testing.T, dir string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), childDir+"="+dir)
	return cmd
}

func TestKillWhileWritingLeavesAUsableCache(t *testing.T) {
	const chunks = 8
	data := random(1, ChunkSize+chunks)
	chunk := func(i int64) []byte { return data[i:][:ChunkSize] }
	if dir := os.Getenv(childDir); dir != "" {
		c := open(t, Config{Dir: dir})
		for w := range int64(4) {
			go func() {
				for i := w; ; i = (i + 1) % chunks {
					c.WriteChunk(a, i, chunk(i))
					fmt.Println("wrote", i) // ends the process if the parent is gone
				}
			}()
		}
		select {}
	}
	dir := t.TempDir()
	// Until some kills have come in the middle of a write.
	for round, torn := 0, 0; torn < 3; round++ {
		if round == 200 {
			t.Fatal("the kills leave no half-written files")
		}
		cmd := child(t, dir)
		out, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		var written []int64
		for lines := bufio.NewScanner(out); len(written) < 10+round && lines.Scan(); {
			var i int64
			if _, err := fmt.Sscanf(lines.Text(), "wrote %d", &i); err == nil {
				written = append(written, i)
			}
		}
		must(t, cmd.Process.Kill())
		cmd.Wait()
		if slices.ContainsFunc(files(dir), func(path string) bool { return strings.HasSuffix(path, asideSuffix) }) {
			torn++
		}
		c, p := open(t, Config{Dir: dir}), make([]byte, ChunkSize)
		for _, i := range written {
			if !c.ReadChunk(a, i, 0, p) || !bytes.Equal(p, chunk(i)) {
				t.Fatalf("chunk %d is lost or wrong", i)
			}
		}
		if s := c.Stats(); s.Corrupt != 0 || s.ContentBytes != int64(len(files(dir)))*ChunkSize {
			t.Fatalf("%+v with the files %v", s, files(dir))
		}
		must(t, c.Close())
	}
}

// smallDisk runs the test again in a process with mounts of its own, and there returns a tmpfs.
// In the parent it returns "".
func smallDisk(t *testing.T, options string) string {
	if dir := os.Getenv(childDir); dir != "" {
		must(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, options))
		return dir
	}
	cmd := child(t, t.TempDir())
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := cmd.CombinedOutput()
	if errors.Is(err, syscall.EPERM) && os.Getenv("CI") != "true" {
		t.Skip("needs root, to mount a tmpfs")
	}
	if err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name())) {
		t.Fatalf("%v\n%s", err, out)
	}
	return ""
}

func TestALargeDiskKeepsNoMoreFreeThanTheLogNeeds(t *testing.T) {
	for size, want := range map[int64]int64{10 << 30: 1 << 30, 20 << 30: maxReserve, 4 << 40: maxReserve} {
		if got := reserve(size); got != want {
			t.Errorf("of %d bytes %d stay free, want %d", size, got, want)
		}
	}
}

func TestATenthOfASmallDiskStaysFree(t *testing.T) {
	const size = 20 << 20
	dir := smallDisk(t, fmt.Sprint("size=", size))
	if dir == "" {
		return
	}
	free := func() int {
		var disk syscall.Statfs_t
		must(t, syscall.Statfs(dir, &disk))
		return int(disk.Bavail) * int(disk.Bsize)
	}
	// take has somebody else fill the disk to the last byte.
	take := func(name string) {
		if err := os.WriteFile(filepath.Join(dir, name), make([]byte, size), 0o600); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("the disk is not full: %v", err)
		}
	}
	c, data, p := open(t, Config{Dir: dir}), random(1, ChunkSize), make([]byte, ChunkSize)
	c.Keep([]Key{b})
	c.WriteChunk(b, 0, data)
	c.SetMetadata(b, []byte("old"))
	for i := range int64(30) {
		if c.WriteChunk(a, i, data); !c.HasChunk(a, i) || free() < size/10 {
			t.Fatalf("chunk %d: stored is %v, and %d bytes are free", i, c.HasChunk(a, i), free())
		}
	}
	for name, giveWay := range map[string]func(){
		"write": func() { c.WriteChunk(a, 99, data) },
		"read":  func() { c.trimmed.Store(0); c.ReadChunk(b, 0, 0, p) },
		"trim":  c.Trim,
	} {
		take(name)
		if giveWay(); free() < size/10 || free() > size/10+2*ChunkSize {
			t.Fatalf("after a %s %d bytes are free", name, free())
		}
	}
	for i := 0; c.Stats().ContentBytes > ChunkSize; i++ {
		take(fmt.Sprint(i))
		c.Trim()
	}
	take("rest")
	c.WriteChunk(a, 0, data)
	c.SetMetadata(b, []byte("new"))
	if _, ok := c.Metadata(b); ok || c.HasChunk(a, 0) {
		t.Fatal("a full disk should be a miss")
	}
	take("more")
	c.Keep([]Key{b, {}})
	c = reopen(t, c, 0)
	if !c.ReadChunk(b, 0, 0, p) || !bytes.Equal(p, data) || len(files(c.dir)) != 2 {
		t.Fatalf("the kept chunk and the list should be left, and nothing else: %v", files(c.dir))
	}
	must(t, os.Remove(filepath.Join(dir, "0")))
	must(t, os.Remove(filepath.Join(dir, "write")))
	fill(c, a, 0)
	holds(t, c, a, 0)
}

// A disk without inodes has free bytes, so that it is the write itself that fails.
func TestWriteThatTheDiskRefusesIsAMiss(t *testing.T) {
	dir := smallDisk(t, "size=20m,nr_inodes=10")
	if dir == "" {
		return
	}
	c := open(t, Config{Dir: dir})
	fill(c, a, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
	if !c.ReadChunk(a, 0, 0, make([]byte, pageSize)) || c.HasChunk(a, 9) {
		t.Fatal("the first chunk should be a hit, and the last a miss")
	}
	c.DropChunks(a)
	fill(c, a, 9)
	holds(t, c, a, 9)
}
