package cache

import (
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/testkit"
)

var a, b = Key{"one", "/a"}, Key{"two", "/b"}

func open(t testing.TB, cfg Config) *Cache {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	c, err := Open(cfg)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func reopen(t *testing.T, c *Cache, contentBytes int64) *Cache {
	t.Helper()
	must(t, c.Close())
	return open(t, Config{Dir: filepath.Dir(c.dir), ContentBytes: contentBytes})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func random(seed int64, n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(seed)}).Read(p)
	return p
}

// files returns the paths of all files in and below a directory.
func files(dir string) (paths []string) {
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

func fileOf(c *Cache, key Key, index int64) string { return c.content.keys[idOf(key)][index].path() }

// fill writes chunks of one page.
func fill(c *Cache, key Key, indexes ...int64) {
	for _, i := range indexes {
		c.WriteChunk(key, i, random(i, pageSize))
	}
}

// holds fails unless, of the first 20 chunks of a key, exactly these are there.
func holds(t *testing.T, c *Cache, key Key, want ...int64) {
	t.Helper()
	var got []int64
	for i := range int64(20) {
		if c.HasChunk(key, i) {
			got = append(got, i)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%v has chunks %v, want %v", key, got, want)
	}
	if n := len(files(c.content.dir)); int64(n) != c.content.all.values {
		t.Fatalf("%d files for %d chunks", n, c.content.all.values)
	}
}

func TestEveryRangeIsExact(t *testing.T) {
	c := open(t, Config{})
	for _, size := range []int{0, 1, blockSize, 3*blockSize + 7, ChunkSize} {
		data := random(1, size)
		c.WriteChunk(a, 1<<40, data)
		edges := []int{0, 1, blockSize - 1, blockSize, blockSize + 1, 2 * blockSize, size - 1, size, size + 1}
		for _, from := range edges {
			for _, to := range edges {
				if to < from {
					continue
				}
				p := make([]byte, to-from)
				ok := c.ReadChunk(a, 1<<40, from, p)
				if ok != (from >= 0 && to <= size) || ok && !bytes.Equal(p, data[from:to]) {
					t.Fatalf("%d to %d of %d bytes: hit is %v, or the bytes differ", from, to, size, ok)
				}
			}
		}
	}
	c.WriteChunk(a, 0, make([]byte, ChunkSize+1))
	c.WriteChunk(a, -1, nil)
	holds(t, c, a)
	if got, want := c.Stats(), (Stats{ContentBytes: ChunkSize, ContentLimit: DefaultContentBytes}); got != want {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestKeysAreAnyTextAndApart(t *testing.T) {
	c := open(t, Config{})
	keys := []Key{{}, {"a", "bc"}, {"ab", "c"}, {"../..", "/\x00\xff"}, {"a", strings.Repeat("n", 9000)}}
	for i, key := range keys {
		c.WriteChunk(key, 0, []byte{byte(i)})
		c.SetMetadata(key, []byte("replaced"))
		c.SetMetadata(key, random(int64(i), i*ChunkSize))
	}
	c = reopen(t, c, 0)
	for i, key := range keys {
		p := []byte{99}
		value, ok := c.Metadata(key)
		if !ok || !bytes.Equal(value, random(int64(i), i*ChunkSize)) || !c.ReadChunk(key, 0, 0, p) || p[0] != byte(i) {
			t.Errorf("key %d does not have its own values", i)
		}
		c.DropChunks(key)
		if _, ok := c.Metadata(key); !ok || c.HasChunk(key, 0) {
			t.Errorf("key %d: DropChunks did not drop the chunks alone", i)
		}
		c.DropMetadata(key)
	}
	if left := files(c.dir); len(left) > 0 || c.Stats().MetadataBytes != 0 {
		t.Fatalf("left: %v, %+v", left, c.Stats())
	}
}

func TestLeastRecentlyUsedGoesFirst(t *testing.T) {
	c := open(t, Config{ContentBytes: 3 * pageSize, MetadataBytes: 2 * pageSize})
	c.SetMetadata(a, nil)
	c.SetMetadata(b, nil)
	fill(c, a, 0, 1, 2)
	c.ReadChunk(a, 0, 0, make([]byte, 1))
	fill(c, a, 3)
	holds(t, c, a, 0, 2, 3)
	c.Metadata(a)
	c.SetMetadata(Key{}, nil)
	_, hasA := c.Metadata(a)
	if _, hasB := c.Metadata(b); !hasA || hasB || c.Stats().Evicted != 2 {
		t.Fatalf("metadata of a: %v, of b: %v; %+v", hasA, hasB, c.Stats())
	}
	// What can never fit evicts nothing, but must not leave the value before it.
	c.WriteChunk(a, 2, make([]byte, 4*pageSize))
	holds(t, c, a, 0, 3)
}

func TestNumberOfValuesIsBounded(t *testing.T) {
	c := open(t, Config{})
	for i := range int64(MaxValues - 1) {
		c.content.add(&entry{shelf: c.content, name: name{key: idOf(b), index: i}}, false)
	}
	fill(c, a, 0, 1)
	if c.HasChunk(b, 0) || !c.HasChunk(b, 1) || !c.HasChunk(a, 1) {
		t.Fatalf("the oldest alone should have gone: %+v", c.Stats())
	}
}

func TestOrderOfUseSurvivesRestart(t *testing.T) {
	c := open(t, Config{})
	fill(c, a, 0, 1, 2, 3)
	for i, age := range []time.Duration{4, 3, 1, 2} {
		then := time.Now().Add(-age * time.Hour)
		must(t, os.Chtimes(fileOf(c, a, int64(i)), then, then))
	}
	c = reopen(t, c, 0)
	c.ReadChunk(a, 0, 0, make([]byte, 1))
	holds(t, reopen(t, c, 2*pageSize), a, 0, 2)
}

func TestKeptKeysAreNeverEvicted(t *testing.T) {
	c := open(t, Config{ContentBytes: 4 * pageSize, MetadataBytes: 2 * pageSize})
	fill(c, a, 0)
	c.Keep([]Key{a})
	fill(c, a, 1)
	c.SetMetadata(a, []byte("kept"))
	c.SetMetadata(b, nil)
	c.SetMetadata(Key{}, nil)
	if _, ok := c.Metadata(a); !ok {
		t.Fatal("kept metadata was evicted")
	}
	c = reopen(t, c, 4*pageSize)
	fill(c, b, 0, 1, 2, 3)
	holds(t, c, a, 0, 1)
	holds(t, c, b, 2, 3)

	// They push all else out, and then the limit holds. One of them can still be written again.
	fill(c, a, 2, 3, 4, 0)
	fill(c, b, 5)
	holds(t, c, a, 0, 1, 2, 3)
	holds(t, c, b)
	c = reopen(t, c, pageSize)
	holds(t, c, a, 0, 1, 2, 3)

	c.Keep([]Key{b})
	if got := c.Stats().ContentBytes; got != pageSize {
		t.Fatalf("%d bytes when nothing is kept any more", got)
	}
	c = reopen(t, c, pageSize)
	fill(c, a, 9)
	holds(t, c, a, 9)
}

func TestRetainRemovesOtherOriginsForGood(t *testing.T) {
	c := open(t, Config{})
	c.Keep([]Key{b})
	fill(c, a, 0)
	fill(c, b, 0)
	c.SetMetadata(b, nil)
	c = reopen(t, c, 0)
	c.Retain([]string{a.Origin})
	fill(c, b, 1)
	holds(t, c, a, 0)
	holds(t, c, b)
	if _, ok := c.Metadata(b); ok || len(files(c.metadata.dir)) > 0 {
		t.Fatal("its metadata is left")
	}
	c.Retain([]string{b.Origin})
	fill(c, b, 2)
	holds(t, c, a)
	holds(t, c, b, 2)
}

func TestRetainRacesWithWrites(t *testing.T) {
	c := open(t, Config{ContentBytes: 10 * pageSize})
	for range 20 {
		c.Retain([]string{a.Origin, b.Origin})
		stop := make(chan struct{})
		var writers sync.WaitGroup
		for w := range int64(4) {
			writers.Go(func() {
				for i, p := w, make([]byte, pageSize); ; i = (i + 1) % 20 {
					select {
					case <-stop:
						return
					default:
					}
					fill(c, b, i)
					c.SetMetadata(b, p)
					c.Keep([]Key{{b.Origin, fmt.Sprint(i % 2)}})
					if c.ReadChunk(b, i, 0, p) && !bytes.Equal(p, random(i, pageSize)) {
						t.Error("wrong bytes")
					}
				}
			})
		}
		testkit.Eventually(t, "the writers write", func() bool { return c.Stats().ContentBytes > 0 })
		c.Retain([]string{a.Origin})
		close(stop)
		writers.Wait()
		left := append(files(c.content.dir), files(c.metadata.dir)...)
		if s := c.Stats(); len(left) > 0 || s.ContentBytes+s.MetadataBytes != 0 || s.Corrupt != 0 {
			t.Fatalf("left: %v, %+v", left, s)
		}
	}
}

func TestMetadataThatIsBeingReplacedIsNoMiss(t *testing.T) {
	c := open(t, Config{})
	c.SetMetadata(a, nil)
	var both sync.WaitGroup
	for range 2 {
		both.Go(func() {
			for range 500 {
				c.SetMetadata(a, []byte("new"))
				if _, ok := c.Metadata(a); !ok {
					t.Error("a miss")
					return
				}
			}
		})
	}
	both.Wait()
}

func TestFilesArePrivateAndThoseOfOthersAreLeft(t *testing.T) {
	c := open(t, Config{Dir: filepath.Join(t.TempDir(), "new")})
	dir := filepath.Dir(c.dir)
	fill(c, a, 0)
	c.SetMetadata(a, nil)
	c.Keep([]Key{a})
	must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		info, err := os.Stat(path)
		if err == nil && info.Mode() != 0o600 && info.Mode() != fs.ModeDir|0o700 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		return err
	}))
	own := fileOf(c, a, 0)
	others := []string{
		filepath.Join(dir, "raft.db"), filepath.Join(dir, "keep.aside"), filepath.Join(dir, filepath.Base(own)),
		filepath.Join(c.content.dir, filepath.Base(own)), own + ".copy", own + "x" + asideSuffix,
	}
	for _, path := range others {
		must(t, os.WriteFile(path, []byte("mine"), 0o644))
	}
	c = reopen(t, c, 0)
	c.Retain(nil)
	want := append(others, filepath.Join(c.dir, keepFile))
	if got := files(dir); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestOpenRefuses(t *testing.T) {
	c := open(t, Config{})
	fill(c, a, 0)
	for want, cfg := range map[string]Config{
		"no directory":    {},
		"negative":        {Dir: t.TempDir(), MetadataBytes: -1},
		"in use":          {Dir: filepath.Dir(c.dir)},
		"not a directory": {Dir: fileOf(c, a, 0)},
	} {
		if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestClosedCacheTouchesNothing(t *testing.T) {
	c := open(t, Config{})
	fill(c, a, 0)
	next := reopen(t, c, 0)
	fill(c, a, 1)
	c.Retain(nil)
	c.Keep([]Key{a})
	if c.ReadChunk(a, 0, 0, nil) || c.HasChunk(a, 0) || len(files(c.dir)) != 1 {
		t.Fatalf("it still reads, or changed the files: %v", files(c.dir))
	}
	holds(t, next, a, 0)
}

func TestReadAllocatesNoChunk(t *testing.T) {
	c := open(t, Config{})
	p := make([]byte, ChunkSize)
	c.WriteChunk(a, 0, p)
	const reads = 100
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range reads {
		if !c.ReadChunk(a, 0, 0, p) {
			t.Fatal("a miss")
		}
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / reads; each > blockSize/2 {
		t.Fatalf("a read allocates %d bytes", each)
	}
}

func BenchmarkReadChunk(b *testing.B) {
	c := open(b, Config{})
	p := random(1, ChunkSize)
	c.WriteChunk(a, 0, p)
	b.SetBytes(ChunkSize)
	b.ReportAllocs()
	for b.Loop() {
		c.ReadChunk(a, 0, 0, p)
	}
}
