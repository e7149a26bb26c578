package origins

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate/clock"
	"quorate/origins/drivers/faulty"
)

// TestNobodyReadsMixedBytes has readers go on by version while three replicas change one after
// the other, fail, and are set anew. All versions have one size, and version n has only bytes n.
func TestNobodyReadsMixedBytes(t *testing.T) {
	const size, versions = 2*chunkSize + 1, 12
	for seed := range uint64(4) {
		inRig(t, func(r *rig) {
			r.limit = 5 * chunkSize
			stores := []*store{r.add("a", 10), r.add("b", 20), r.add("c", 20)}
			r.restart()
			ctx, stop := context.WithCancel(r.Context())
			var readers sync.WaitGroup
			var whole, stale, failed atomic.Int64
			for reader := range uint64(3) {
				readers.Go(func() {
					for draw := rand.New(rand.NewPCG(seed, reader)); clock.Sleep(ctx, time.Duration(draw.IntN(9000))*time.Millisecond) == nil; {
						switch wasStale, err := readInTwoHalves(ctx, r, size, time.Duration(draw.IntN(8000))*time.Millisecond); {
						case err != nil:
							failed.Add(1)
						case wasStale:
							stale.Add(1)
						default:
							whole.Add(1)
						}
					}
				})
			}
			draw := rand.New(rand.NewPCG(seed, 9))
			faults := []faulty.Fault{nil, nil, faulty.Down, faulty.Hang, slow(300 * time.Millisecond), only(isRead, faulty.Down)}
			for n := range versions {
				data := bytes.Repeat([]byte{byte(n)}, size)
				for _, i := range draw.Perm(len(stores)) {
					stores[i].Put("f", data, old.Add(time.Duration(n)*time.Second))
					stores[draw.IntN(3)].fail(faults[draw.IntN(len(faults))])
					*stores[draw.IntN(3)].settings.Priority = draw.Uint32N(3)
					r.apply()
					r.pass(time.Duration(draw.IntN(8000)) * time.Millisecond)
				}
			}
			stop()
			readers.Wait()
			if whole.Load() < 10 || failed.Load() == 0 {
				r.Errorf("seed %d shows too little: %d whole, %d stale, %d failed", seed, whole.Load(), stale.Load(), failed.Load())
			}
		})
	}
}

func readInTwoHalves(ctx context.Context, r *rig, size int64, between time.Duration) (stale bool, err error) {
	var options OpenOptions
	var n byte
	var got int64
	for _, offset := range []int64{0, size / 2} {
		f, err := r.tree.Open(ctx, operator, "/f", options)
		if err != nil {
			return false, err
		}
		if offset == 0 {
			n, options.Version = byte(f.Info().GetModified().AsTime().Sub(old)/time.Second), f.Info().GetVersion()
		}
		stale = stale || f.Info().GetStale()
		if err := f.Copy(ctx, writerFunc(func(p []byte) {
			if got += int64(len(p)); bytes.Count(p, []byte{n}) != len(p) {
				r.Errorf("a read of version %d got bytes of %d", n, p[0])
			}
			_ = clock.Sleep(ctx, between/4)
		}), offset, size/2+offset); err != nil {
			return false, err
		}
	}
	equal(r, fmt.Sprint("the bytes of version ", n), got, size)
	return stale, nil
}
