package origins

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"quorate/clock"
	"quorate/origins/delta"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
)

func TestRangesAreExact(t *testing.T) {
	inRig(t, func(r *rig) {
		data := random(1, 2*chunkSize+17)
		size := int64(len(data))
		r.pair("f", data)
		for range 2 { // From the origin, then from the cache.
			for _, c := range [][2]int64{{size - 1, 9}, {chunkSize - 3, 7}, {0, 0}, {5, -1}, {size, 1}, {size + 9, -1}, {1, math.MaxInt64}, {math.MaxInt64, math.MaxInt64}} {
				f, err := r.tree.Open(r.Context(), operator, "/f", OpenOptions{})
				if err != nil {
					r.Fatal(err)
				}
				want := data[min(c[0], size):]
				if c[1] >= 0 {
					want = want[:min(c[1], int64(len(want)))]
				}
				var got bytes.Buffer
				if err := f.Copy(r.Context(), &got, c[0], c[1]); err != nil || !bytes.Equal(got.Bytes(), want) {
					r.Errorf("range %v: %d bytes, %v; want %d", c, got.Len(), err, len(want))
				}
			}
		}
	})
}

func TestOneFetchFeedsAllReaders(t *testing.T) {
	inRig(t, func(r *rig) {
		data := random(1, 3*chunkSize)
		a, _ := r.pair("f", data)
		a.fail(only(isRead, slow(time.Second)))
		// The first reader goes away, which must not end the fetch for the others.
		leaving, cancel := context.WithTimeout(r.Context(), 500*time.Millisecond)
		defer cancel()
		var readers sync.WaitGroup
		readers.Go(func() {
			if f, err := r.tree.Open(leaving, operator, "/f", OpenOptions{}); err != nil || f.Copy(leaving, io.Discard, 0, -1) == nil {
				r.Errorf("the first reader: %v", err)
			}
		})
		r.pass(0)
		for range 5 {
			readers.Go(func() {
				if got, _, err := r.read("/f", OpenOptions{}); !bytes.Equal(got, data) {
					r.Errorf("%d bytes, %v", len(got), err)
				}
			})
		}
		readers.Wait()
		equal(r, "cached bytes of a later read", r.reads("/f", data, "a").GetCachedBytes(), int64(len(data)))
		equal(r, "fetches", a.count("read", "f"), 3)
	})
}

func TestMetadataIsBelievedForFiveSeconds(t *testing.T) {
	inRig(t, func(r *rig) {
		a, _ := r.pair("f", []byte("one"))
		r.reads("/f", []byte("one"), "a")
		a.Put("f", []byte("two"), old.Add(time.Hour))
		r.pass(believeFor - 1)
		r.reads("/f", []byte("one"), "a")
		r.pass(1)
		r.reads("/f", []byte("two"), "a")
		a.Put("f", []byte("three"), old.Add(2*time.Hour))
		if got, _, err := r.read("/f", OpenOptions{Fresh: true}); string(got) != "three" {
			r.Errorf("fresh: %q, %v", got, err)
		}
	})
}

func TestYoungFileIsServedAndNotCached(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.add("a", 10)
		a.Put("f", []byte("one"), time.Now())
		r.apply()
		// Within the second of its time it can change again, and look the same on a coarse clock.
		time.AfterFunc(700*time.Millisecond, func() { a.Put("f", []byte("two"), time.Now().Truncate(time.Second)) })
		r.reads("/f", []byte("two"), "a")
		equal(r, "the cache", r.cache.Stats().ContentBytes, 0)
		// What is believed of a file that is not cached is not held against a reader.
		a.Put("f", []byte("three"), time.Now().Add(-2*time.Second))
		r.pass(time.Millisecond)
		r.reads("/f", []byte("three"), "a")
		r.pass(settleTime)
		r.reads("/f", []byte("three"), "a")
		equal(r, "cached bytes", r.reads("/f", []byte("three"), "a").GetCachedBytes(), 5)
	})
}

func TestHedging(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.pair("large", random(1, smallFile+1))
		put := func(name string) string {
			a.Put(name, []byte(name), old)
			b.Put(name, []byte(name), old)
			return name
		}
		a.fail(only(isRead, slow(10*time.Millisecond)))
		for i := range 100 {
			r.reads(put(fmt.Sprint("usual", i)), fmt.Append(nil, "usual", i), "a")
		}
		equal(r, "hedges at the usual speed", r.tree.Status(operator).GetHedges(), 0)

		cancelled := make(chan bool, 1000)
		a.fail(only(isRead, func(ctx context.Context, _ faulty.Call) error {
			err := clock.Sleep(ctx, time.Second)
			cancelled <- err != nil
			return err
		}))
		began := time.Now()
		r.reads(put("late"), []byte("late"), "b")
		equal(r, "the time", time.Since(began), 11*time.Millisecond)
		equal(r, "that the loser is cancelled", <-cancelled, true)

		r.reads("/large", random(1, smallFile+1), "a")
		equal(r, "reads of a large file at the second origin", b.count("read", "large"), 0)

		// Each read is slower than all before, so each would be hedged.
		for i := range 100 {
			a.fail(only(isRead, slow(time.Second+time.Duration(i+1)*10*time.Millisecond)))
			if _, _, err := r.read(put(fmt.Sprint("slow", i)), OpenOptions{}); err != nil {
				r.Fatal(err)
			}
		}
		equal(r, "hedges of 210 requests", r.tree.Status(operator).GetHedges(), 10)
	})
}

// finding looks for blocks as the relay does.
type finding struct{ driver.Driver }

func (d finding) Find(ctx context.Context, path string, want driver.Version, blocks []driver.Block) ([]int64, error) {
	var whole bytes.Buffer
	if err := d.Read(ctx, path, want, 0, want.Size, &whole); err != nil {
		return nil, err
	}
	return delta.Find(ctx, &whole, blocks)
}

func TestChangedFileIsFetchedWhereItDiffers(t *testing.T) {
	inRig(t, func(r *rig) {
		a, data := r.add("a", 10), random(1, 8*chunkSize+100)
		r.drivers["a"] = finding{a.Driver}
		a.Put("f", data, old)
		r.apply()
		r.reads("/f", data, "a")
		changed := slices.Insert(slices.Clone(data), 3*chunkSize+5, random(2, 1024)...)
		a.Put("f", changed, old.Add(time.Hour))
		r.pass(believeFor)
		r.reads("/f", changed, "a")
		equal(r, "bytes fetched for the change", r.health("a").GetFetchedBytes()-uint64(len(data)), chunkSize+1024+100)
	})
}

func TestReadsAheadAreBounded(t *testing.T) {
	inRig(t, func(r *rig) {
		a, data := r.add("a", 10), make([]byte, 2*chunksAtATime*chunkSize)
		a.fail(only(isRead, faulty.Hang))
		r.apply()
		ctx, cancel := context.WithCancel(r.Context())
		var readers sync.WaitGroup
		const reads = MaxChunksAhead/(chunksAtATime-1) + 2
		fetches := 0
		for i := range reads {
			name := fmt.Sprint(i)
			a.Put(name, data, old)
			f, err := r.tree.Open(ctx, operator, name, OpenOptions{})
			if err != nil {
				r.Fatal(err)
			}
			readers.Go(func() { _ = f.Copy(ctx, io.Discard, 0, -1) })
			r.pass(0)
			fetches += a.count("read", name)
		}
		equal(r, "fetches", fetches, reads+MaxChunksAhead)
		cancel()
		readers.Wait()
		equal(r, "chunks ahead at the end", len(r.tree.ahead), 0)
	})
}
