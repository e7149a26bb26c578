package endtoend

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestDamagedChunkIsFetchedAgain(t *testing.T) {
	p := newPlant(t)
	dir, file := p.folder("files"), content{1, 4 * mib}
	s3 := p.serve(testbed.S3, dir)
	p.put("file", file, dir)
	c := p.start(s3.Origin("s3"))
	for name, damage := range map[string]func([]byte) []byte{
		"truncated":    func(b []byte) []byte { return b[:len(b)/2] },
		"flipped":      func(b []byte) []byte { b[700_000] ^= 4; return b },
		"half-written": func(b []byte) []byte { clear(b[len(b)/2:]); return b },
	} {
		c.warm("/file", file)
		before := c.status()[0]
		paths := p.chunk("m1", file, 2)
		if len(paths) != 1 {
			t.Fatalf("%s: the chunk is in %v", name, paths)
		}
		data, err := os.ReadFile(paths[0])
		p.must(err)
		p.must(os.WriteFile(paths[0], damage(data), 0o600))
		trailer := c.read("/file", file)
		after := c.status()[0]
		fetched := healthOf(after, "s3").GetFetchedBytes() - healthOf(before, "s3").GetFetchedBytes()
		if after.GetCorruptChunks() != before.GetCorruptChunks()+1 || fetched != mib {
			t.Errorf("%s: %d damaged chunks and then %d, %d bytes were fetched: %v", name, before.GetCorruptChunks(), after.GetCorruptChunks(), fetched, trailer)
		}
	}
	c.warm("/file", file)
}

func TestKillWhileTheCacheIsWritten(t *testing.T) {
	p := newPlant(t)
	dir := p.folder("files")
	s3 := p.serve(testbed.S3, dir)
	files := map[string]content{"a": {1, 96 * mib}, "b": {2, 96 * mib}}
	for name, file := range files {
		p.put(name, file, dir)
	}
	c := p.start(s3.Origin("s3"))
	for name, file := range files {
		r := &receiver{want: file, halfWay: func() { p.crash("m1") }}
		if _, _, err := c.stream(&quoratev1.ReadFileRequest{Path: "/" + name}, r); err == nil || r.wrong != nil {
			t.Fatalf("the read that was to break gave %d bytes: %v, %v", r.got, err, r.wrong)
		}
		if trailer := c.read("/"+name, file); trailer.GetCachedBytes() == 0 {
			t.Errorf("nothing is left of the cache: %v", trailer)
		}
		c.warm("/"+name, file)
	}
	if m := c.status()[0]; m.GetCorruptChunks() > 0 {
		t.Errorf("a chunk got its name before it was whole: %v", m)
	}
}

func TestFullDiskFailsNoRead(t *testing.T) {
	p := newPlant(t)
	const diskSize = 20 * mib
	disk := t.TempDir()
	if err := syscall.Mount("none", disk, "tmpfs", 0, "size=20m"); errors.Is(err, syscall.EPERM) && os.Getenv("CI") != "true" {
		t.Skip("missing: the right to mount a tmpfs")
	} else {
		p.must(err)
	}
	t.Cleanup(func() { p.must(syscall.Unmount(disk, syscall.MNT_DETACH)) })
	p.cache["dir"] = disk
	dir, large, small := p.folder("files"), content{1, 2 * diskSize}, content{2, 3 * mib}
	s3 := p.serve(testbed.S3, dir)
	p.put("large", large, dir)
	p.put("small", small, dir)
	c := p.start(s3.Origin("s3"))

	ballast := filepath.Join(disk, "ballast")
	if err := os.WriteFile(ballast, make([]byte, diskSize+1), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the disk did not fill: %v", err)
	}
	c.read("/small", small)
	c.download("/large", large)

	p.must(os.Remove(ballast))
	c.read("/large", large)
	c.warm("/small", small)
	testkit.Eventually(t, "a tenth of the disk is free", func() bool {
		var space syscall.Statfs_t
		p.must(syscall.Statfs(disk, &space))
		return space.Bavail >= space.Blocks/10
	})
}
