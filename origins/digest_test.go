package origins

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/origins/drivers/faulty"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestNoOtherBytesAreServedUnderAPin(t *testing.T) {
	inRig(t, func(r *rig) {
		right, wrong := random(1, 2*chunkSize), random(2, 2*chunkSize)
		a, b := r.pair("Firmware.bin", wrong)
		a.settings.IgnoreCase, b.settings.IgnoreCase = true, true
		r.apply()
		r.reads("/Firmware.bin", wrong, "a")
		r.pins.Store("/firmware.bin", sumOf(right))
		r.refuses("/Firmware.bin", OpenOptions{}, ErrPinMismatch)
		r.refuses("/FIRMWARE.BIN", OpenOptions{}, ErrPinMismatch)

		// It has the size and time of the wrong one, whose chunks are cached.
		rotting := slices.Clone(right)
		b.Put("Firmware.bin", rotting, old)
		r.pass(believeFor)
		r.reads("/Firmware.bin", right, "b")
		if info := r.stat("/Firmware.bin"); !info.GetPinned() || info.GetSha256() != sumOf(right) || info.GetConflict() == "" {
			r.Errorf("%v", info)
		}

		a.fail(faulty.Down)
		b.fail(faulty.Down)
		r.restart()
		equal(r, "stale", r.reads("/Firmware.bin", right, "b").GetStale(), true)

		// The cache has lost it, and the origin's bytes rot under the same version.
		a.fail(nil)
		b.fail(nil)
		r.pass(time.Minute)
		f, err := r.tree.Open(r.Context(), operator, "/Firmware.bin", OpenOptions{})
		if err != nil {
			r.Fatal(err)
		}
		r.cache.DropChunks(f.current.chunksKey())
		rotting[chunkSize+7] ^= 1
		var got bytes.Buffer
		if err := f.Copy(r.Context(), &got, chunkSize, 10); err == nil || got.Len() > 0 {
			r.Errorf("a range of the rotten chunk: %d bytes, %v", got.Len(), err)
		}
	})
}

func TestFileThatDoesNotFitItsChecksum(t *testing.T) {
	for _, size := range []int{smallFile, smallFile + 1} {
		inRig(t, func(r *rig) {
			data := random(1, size)
			a, b := r.pair("f", data)
			a.Put("f", random(2, size), old)
			a.Put("f.sha256", []byte(sumOf(data)), old)
			b.Put("f.sha256", []byte(sumOf(data)), old)
			// A small file is checked first. A large one is checked on the way, and does not end.
			if size > smallFile {
				if got, _, err := r.read("/f", OpenOptions{}); !errors.Is(err, ErrCorrupt) || len(got) == size {
					r.Fatalf("%d bytes, %v", len(got), err)
				}
			}
			equal(r, "the checksum", r.reads("/f", data, "b").GetSha256(), sumOf(data))
		})
	}
}

func TestSidecarThatIsOldOrLargeIsIgnored(t *testing.T) {
	inRig(t, func(r *rig) {
		a, sum := r.add("a", 10), sumOf([]byte("earlier"))
		a.Put("f", []byte("x"), old)
		a.Put("f.sha256", []byte(sum), old.Add(-time.Minute))
		a.Put("g", []byte("x"), old)
		a.Put("g.sha256", []byte(sum+strings.Repeat(" ", MaxSidecarBytes)), old)
		r.apply()
		equal(r, "the checksum", r.reads("/f", []byte("x"), "a").GetSha256()+r.reads("/g", []byte("x"), "a").GetSha256(), "")
	})
}

func TestSidecarsAsToolsWriteThem(t *testing.T) {
	sum := sumOf(nil)
	utf16 := "\xff\xfe" + strings.Join(strings.Split(strings.ToUpper(sum)+"\r\n", ""), "\x00") + "\x00"
	for text, want := range map[string]string{
		sum: sum, sum + " *my file\n": sum, "\xef\xbb\xbf" + sum + "\r\n": sum, "SHA256 (f) = " + sum: sum, utf16: sum,
		"SHA256 hash of f:\r\n" + sum + "\r\nCertUtil: -hashfile command completed successfully.\r\n": sum,
		sum[2:]: "", "": "", sum + "  f\n" + sumOf([]byte("g")) + "  g\n": "",
	} {
		equal(t, "the checksum of "+text, parseSidecar([]byte(text)), want)
	}
}

func TestVerifyTellsReplicasApart(t *testing.T) {
	inRig(t, func(r *rig) {
		rotting := []byte("right")
		a, b := r.pair("f", []byte("right"))
		b.Put("f", rotting, old)
		verify := func() (problems string) {
			if err := r.tree.Verify(r.Context(), operator, "/f", func(v *quoratev1.VerifyFileResponse) error {
				problems += v.GetOrigin() + ":" + v.GetProblem() + ";"
				return nil
			}); err != nil {
				r.Fatal(err)
			}
			return problems
		}
		equal(r, "the result", verify(), "a:;b:;")
		equal(r, "the checksum", r.stat("/f").GetSha256(), sumOf([]byte("right")))
		rotting[0] = 'n'
		equal(r, "the result", verify(), "a:;b:differs from a;")
		equal(r, "the conflict", r.stat("/f").GetConflict(), "the checksums on a and b differ")
		a.fail(faulty.Down)
		equal(r, "the result", verify(), "a:unreachable: connection refused;b:;")
	})
}

func TestTimesCompareAtTheCoarserClock(t *testing.T) {
	for _, c := range []struct {
		a, b time.Duration
		same bool
	}{{123456789, 0, true}, {123456789, 123456700, true}, {123456789, 123000000, true}, {123456789, 123456788, false}, {999999999, time.Second, false}, {0, time.Second, false}} {
		if sameTime(old.Add(c.a), old.Add(c.b)) != c.same || sameTime(old.Add(c.b), old.Add(c.a)) != c.same {
			t.Errorf("%+v", c)
		}
	}
}
