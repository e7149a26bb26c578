package cache

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestDamagedChunkIsAMissCountedAndDropped(t *testing.T) {
	const size = 3*blockSize + 100
	flip := func(at int) func(own, _, _ []byte) []byte {
		return func(own, _, _ []byte) []byte { own[(at+len(own))%len(own)] ^= 1; return own }
	}
	for name, damage := range map[string]func(own, otherIndex, otherKey []byte) []byte{
		"empty":           func(_, _, _ []byte) []byte { return nil },
		"truncated":       func(own, _, _ []byte) []byte { return own[:blockSize] },
		"one byte short":  func(own, _, _ []byte) []byte { return own[:len(own)-1] },
		"first byte":      flip(0),
		"last byte":       flip(size - 1),
		"checksum":        flip(size + 5),
		"name":            flip(-1),
		"zeros":           func(own, _, _ []byte) []byte { clear(own); return own },
		"half written":    func(own, _, _ []byte) []byte { clear(own[size/2 : size]); return own },
		"blocks mixed up": func(own, _, _ []byte) []byte { copy(own[blockSize:], own[:blockSize]); return own },
		"another index":   func(_, other, _ []byte) []byte { return other },
		"another key":     func(_, _, other []byte) []byte { return other },
	} {
		for _, restart := range []bool{false, true} {
			c := open(t, Config{})
			data, p := random(1, size), make([]byte, size)
			c.WriteChunk(a, 0, data)
			c.WriteChunk(a, 1, random(2, size))
			c.WriteChunk(b, 0, random(3, size))
			content := func(key Key, index int64) []byte {
				file, err := os.ReadFile(fileOf(c, key, index))
				must(t, err)
				return file
			}
			must(t, os.WriteFile(fileOf(c, a, 0), damage(content(a, 0), content(a, 1), content(b, 0)), 0o600))
			if restart {
				c = reopen(t, c, 0)
			}
			if c.ReadChunk(a, 0, 0, p) || c.Stats().Corrupt != 1 {
				t.Fatalf("%s, restart %v: a hit, or %+v", name, restart, c.Stats())
			}
			holds(t, c, a, 1)
			if c.WriteChunk(a, 0, data); !c.ReadChunk(a, 0, 0, p) || !bytes.Equal(p, data) {
				t.Fatalf("%s: it can't be stored again", name)
			}
		}
	}
}

func TestReadChecksTheBlocksThatItTouches(t *testing.T) {
	c := open(t, Config{})
	c.WriteChunk(a, 0, make([]byte, 3*blockSize))
	f, err := os.OpenFile(fileOf(c, a, 0), os.O_WRONLY, 0)
	must(t, err)
	defer f.Close()
	_, err = f.WriteAt([]byte{1}, 2*blockSize-1)
	must(t, err)
	if !c.ReadChunk(a, 0, 0, make([]byte, blockSize)) || c.ReadChunk(a, 0, blockSize-1, make([]byte, 2)) {
		t.Fatal("the first block should be a hit, and a byte of the second a miss")
	}
}

func TestDamagedMetadataAndKeepListAreDropped(t *testing.T) {
	c := open(t, Config{})
	c.SetMetadata(a, []byte("listing"))
	c.Keep([]Key{a})
	for _, path := range files(c.dir) {
		file, err := os.ReadFile(path)
		must(t, err)
		file[0] ^= 1
		must(t, os.WriteFile(path, file, 0o600))
	}
	c = reopen(t, c, 0)
	if _, ok := c.Metadata(a); ok || len(c.kept) > 0 || c.Stats().Corrupt != 1 || c.Stats().MetadataBytes != 0 {
		t.Fatalf("a hit, %d kept keys, or %+v", len(c.kept), c.Stats())
	}
}

func TestOpenRemovesWhatACrashLeft(t *testing.T) {
	c := open(t, Config{})
	c.WriteChunk(a, 0, []byte("old"))
	replaced := fileOf(c, a, 0)
	old, err := os.ReadFile(replaced)
	must(t, err)
	c.WriteChunk(a, 0, []byte("new"))
	for _, path := range []string{replaced, replaced + asideSuffix, filepath.Join(c.dir, keepFile+asideSuffix)} {
		must(t, os.WriteFile(path, old, 0o600))
	}
	c = reopen(t, c, 0)
	if p := make([]byte, 3); !c.ReadChunk(a, 0, 0, p) || string(p) != "new" || len(files(c.dir)) != 1 {
		t.Fatalf("got %q from %v", p, files(c.dir))
	}
}

func TestDirectoryMayBeEmptiedUnderTheCache(t *testing.T) {
	c := open(t, Config{})
	fill(c, a, 0)
	must(t, os.RemoveAll(c.dir))
	if c.ReadChunk(a, 0, 0, nil) {
		t.Fatal("a hit")
	}
	fill(c, a, 1)
	holds(t, c, a, 1)
}

func FuzzParseName(f *testing.F) {
	f.Add(name{idOf(a), 1, 2, 3}.String())
	f.Add("00--1-+2")
	f.Fuzz(func(t *testing.T, text string) {
		if n, ok := parseName(text); ok && (n.index < 0 || n.length < 0 || n.fileSize() <= n.length) {
			t.Fatalf("%q is taken for %+v", text, n)
		}
	})
}

func FuzzReadChunk(f *testing.F) {
	f.Add([]byte("data"), uint(2), byte(1), 1, uint8(2))
	c := open(f, Config{})
	f.Fuzz(func(t *testing.T, data []byte, at uint, flip byte, offset int, length uint8) {
		c.WriteChunk(a, 0, data)
		file, err := os.ReadFile(fileOf(c, a, 0))
		must(t, err)
		file[at%uint(len(file))] ^= flip
		must(t, os.WriteFile(fileOf(c, a, 0), file, 0o600))
		if p := make([]byte, length); c.ReadChunk(a, 0, offset, p) && !bytes.HasPrefix(data[offset:], p) {
			t.Fatal("wrong bytes")
		}
	})
}
