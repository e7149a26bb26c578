package origins

import (
	"io"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/origins/drivers/faulty"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestStaleCopyIsMarkedWithItsAge(t *testing.T) {
	for name, c := range map[string]struct {
		fault faulty.Fault
		takes time.Duration
	}{"down": {faulty.Down, 2600 * time.Millisecond}, "hanging": {faulty.Hang, 5 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(r *rig) {
				a, b := r.pair("f", []byte("recipe"))
				r.reads("/f", []byte("recipe"), "a")
				r.pass(10 * time.Second)
				a.fail(c.fault)
				b.fail(c.fault)
				trailer := r.reads("/f", []byte("recipe"), "a")
				equal(r, "stale", trailer.GetStale(), true)
				equal(r, "the age", trailer.GetAge().AsDuration(), 10*time.Second+c.takes)
				equal(r, "stale reads", r.tree.Status(operator).GetStaleReads(), 1)
				r.refuses("/f", OpenOptions{RefuseStale: true}, ErrUnavailable)
				r.refuses("/never-read", OpenOptions{}, ErrUnavailable)

				r.restart()
				r.pass(time.Hour)
				if age := r.reads("/f", []byte("recipe"), "a").GetAge().AsDuration(); age < time.Hour {
					r.Errorf("after a restart the age is %v", age)
				}
				// Origins that are known to be unhealthy are not waited for again and again.
				began := time.Now()
				r.reads("/f", []byte("recipe"), "a")
				equal(r, "the time of the next read", time.Since(began), 0)
			})
		})
	}
}

func TestStaleCopyThatIsCachedInPartFailsBeforeItBegins(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.add("a", 10)
		a.Put("f", random(1, 3*chunkSize), old)
		r.apply()
		for range 2 {
			if f, err := r.tree.Open(r.Context(), operator, "/f", OpenOptions{}); err != nil || f.Copy(r.Context(), io.Discard, 0, 9) != nil {
				r.Fatal("the first bytes can't be read", err)
			}
			a.fail(faulty.Down)
			r.pass(time.Minute)
		}
		r.refuses("/f", OpenOptions{}, ErrUnavailable)
	})
}

func TestMaxStaleOfTheNearestSubtree(t *testing.T) {
	inRig(t, func(r *rig) {
		r.registry.Subtrees = []*quoratev1.Subtree{
			{Path: "/r/never", MaxStale: durationpb.New(0)}, {Path: "/r", MaxStale: durationpb.New(time.Hour)}, {Path: "/r/other", Opcua: true},
		}
		a := r.add("a", 10)
		r.apply()
		for _, path := range []string{"r/never/f", "r/other/f", "rest"} {
			a.Put(path, []byte("x"), old)
			r.reads(path, []byte("x"), "a")
		}
		a.fail(faulty.Down)
		r.pass(time.Minute)
		r.refuses("/r/never/f", OpenOptions{}, ErrUnavailable)
		r.reads("/r/other/f", []byte("x"), "a")
		r.pass(time.Hour)
		r.refuses("/r/other/f", OpenOptions{}, ErrUnavailable)
		r.reads("/rest", []byte("x"), "a")
	})
}

func TestOnlyACompleteListingProvesThatAFileIsGone(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.pair("d/both", []byte("x"))
		b.Put("d/only-b", []byte("b"), old)
		b.Put("d/removed", []byte("r"), old)
		b.Put("unlisted/f", []byte("u"), old)
		a.Put("unlisted/g", []byte("u"), old)
		r.reads("/d/only-b", []byte("b"), "b")
		r.reads("/d/removed", []byte("r"), "b")
		b.Remove("d/removed")
		r.pass(time.Second)
		r.names("/d")
		b.fail(faulty.Down)
		r.pass(time.Minute)
		equal(r, "stale", r.reads("/d/only-b", []byte("b"), "b").GetStale(), true)
		r.refuses("/d/removed", OpenOptions{}, ErrNotFound)
		r.refuses("/d/no/such/file", OpenOptions{}, ErrNotFound)
		r.refuses("/unlisted/f", OpenOptions{}, ErrNotProven)

		page := r.page("/d")
		if silent := page.GetSilent(); len(silent) != 1 || silent[0].GetOrigin() != "b" || silent[0].GetAge().AsDuration() < time.Minute {
			r.Errorf("silent: %v", silent)
		}
		if files := page.GetFiles(); len(files) != 2 || files[0].GetStale() || !files[1].GetStale() {
			r.Errorf("files: %v", files)
		}
		if silent := r.page("/unlisted").GetSilent(); len(silent) != 1 || silent[0].GetAge() != nil {
			r.Errorf("silent without a last listing: %v", silent)
		}
	})
}

func TestKeptSubtreeIsFetchedAheadAndNotEvicted(t *testing.T) {
	inRig(t, func(r *rig) {
		r.limit = 4 * chunkSize
		r.registry.Subtrees = []*quoratev1.Subtree{{Path: "/tonight", Keep: true}}
		a := r.add("a", 10)
		a.Put("tonight/line/recipe", random(1, chunkSize+1), old)
		a.Put("export", random(2, 8*chunkSize), old)
		r.restart()
		a.Put("tonight/new", []byte("new"), time.Now().Add(keepEvery-2*time.Second))
		r.pass(keepEvery)
		if r.tree.Status(operator).GetKeepError() == "" {
			r.Error("a file that is too young to be cached is not reported")
		}
		r.pass(settleTime)
		equal(r, "the error", r.tree.Status(operator).GetKeepError(), "")
		equal(r, "reads", r.tree.Status(operator).GetReads(), 0)
		r.reads("/export", random(2, 8*chunkSize), "a")
		a.fail(faulty.Down)
		r.restart()
		r.pass(10 * time.Minute)
		r.reads("/tonight/line/recipe", random(1, chunkSize+1), "a")
		r.reads("/tonight/new", []byte("new"), "a")
		equal(r, "the listing", r.names("/tonight"), "line/ new")
		r.refuses("/export", OpenOptions{}, ErrUnavailable)
	})
}
