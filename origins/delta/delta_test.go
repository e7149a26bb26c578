package delta

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/iotest"

	"quorate/origins/driver"
)

func random(seed byte, n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}

// agrees compares the search for the blocks of old in changed with a plain one.
func agrees(t *testing.T, old, changed []byte, size int, wrap func(io.Reader) io.Reader) {
	t.Helper()
	var blocks []driver.Block
	var want []int64
	for block := range slices.Chunk(old[:len(old)/size*size], size) {
		blocks = append(blocks, Sum(block))
		want = append(want, int64(bytes.Index(changed, block)))
	}
	got, err := find(t.Context(), wrap(bytes.NewReader(changed)), blocks, size)
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("blocks of %d bytes are at %v, %v; want %v", size, got, err, want)
	}
}

func TestFindAgreesWithPlainSearch(t *testing.T) {
	wraps := []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader, iotest.DataErrReader}
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		// Few letters make blocks that repeat, overlap and are all zeros.
		letters := []int{1, 2, 256}[r.IntN(3)]
		text := func(n int) []byte {
			p := make([]byte, r.IntN(n))
			for i := range p {
				p[i] = byte(r.IntN(letters))
			}
			return p
		}
		old := text(2000)
		changed := slices.Clone(old)
		for range r.IntN(5) {
			from := r.IntN(len(changed) + 1)
			to := min(len(changed), from+r.IntN(200))
			changed = slices.Replace(changed, from, to, text(200)...)
			if cut := r.IntN(len(changed) + 1); r.IntN(4) == 0 {
				changed = slices.Concat(changed[cut:], changed[:cut])
			}
		}
		agrees(t, old, changed, 1+r.IntN(100), wraps[r.IntN(len(wraps))])
	}
}

func FuzzFind(f *testing.F) {
	f.Add([]byte("abcdefgh"), []byte("xefghabcd"), uint8(3))
	f.Fuzz(func(t *testing.T, old, changed []byte, size uint8) {
		agrees(t, old, changed, 1+int(size%32), iotest.HalfReader)
	})
}

func TestInsertionLosesOneBlock(t *testing.T) {
	const size = driver.BlockSize
	old := random(1, 3*size)
	changed := slices.Concat(old[:size+5], random(2, 1024), old[size+5:])
	blocks := []driver.Block{Sum(old[:size]), Sum(old[size : 2*size]), Sum(old[2*size:]), Sum(old[:9])}
	got, err := Find(t.Context(), bytes.NewReader(changed), blocks)
	if want := []int64{0, -1, 2*size + 1024, -1}; err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %v, %v; want %v", got, err, want)
	}
}

func TestRollingSumStaysWhatMembersExchange(t *testing.T) {
	m := uint64(0x9e3779b97f4a7c15)
	if got, want := Sum([]byte{2, 3}).Rolling, 2*m*m+3*m; got != want {
		t.Fatalf("got %x, want %x", got, want)
	}
}

func TestSumThatKeepsFittingOtherBytesIsGivenUp(t *testing.T) {
	block := driver.Block{Rolling: Sum(make([]byte, driver.BlockSize)).Rolling}
	zeros := bytes.NewReader(make([]byte, 2*driver.BlockSize))
	got, err := Find(t.Context(), zeros, []driver.Block{block})
	if err != nil || got[0] != -1 || zeros.Len() == 0 {
		t.Fatalf("got %v, %v, with %d bytes unread", got, err, zeros.Len())
	}
}

func TestFindEndsWithItsReaderOrContext(t *testing.T) {
	blocks := []driver.Block{Sum(random(1, 10))}
	if _, err := Find(t.Context(), iotest.ErrReader(io.ErrUnexpectedEOF), blocks); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a reader that fails: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Find(ctx, rand.NewChaCha8([32]byte{}), blocks); !errors.Is(err, context.Canceled) {
		t.Errorf("a reader without end: %v", err)
	}
}

func BenchmarkFind(b *testing.B) {
	file := random(1, 32<<20)
	blocks := make([]driver.Block, 100)
	for i := range blocks {
		blocks[i] = Sum(random(byte(i), 16))
	}
	b.SetBytes(int64(len(file)))
	for b.Loop() {
		Find(b.Context(), bytes.NewReader(file), blocks)
	}
}
