package member

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"quorate/testkit"
)

func TestReviewsFollowChangesWithinASecond(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var revision, files, looks, reviews atomic.Uint64
		var busy atomic.Bool
		changed := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go reviewer{
			changed: func() <-chan struct{} { return changed },
			revoked: func() <-chan struct{} { return nil },
			group:   func() groupRules { return groupRules{revocations: revision.Load()} },
			folders: func() any { looks.Add(1); return files.Load() },
			busy:    busy.Load,
			review:  func() { reviews.Add(1) },
		}.run(ctx)
		expect := func(when string, after time.Duration, wantLooks, wantReviews uint64) {
			t.Helper()
			<-time.After(after)
			synctest.Wait()
			if l, r := looks.Swap(0), reviews.Swap(0); l != wantLooks || r != wantReviews {
				t.Errorf("%s: %d looks and %d reviews, want %d and %d", when, l, r, wantLooks, wantReviews)
			}
		}
		expect("at the start", 0, 1, 1)
		expect("while nobody is connected", time.Minute, 0, 0)
		busy.Store(true)
		expect("while nothing changes", time.Minute, 120, 0)
		changed <- struct{}{}
		expect("after a change of something else", 0, 0, 0)
		revision.Add(1)
		changed <- struct{}{}
		expect("after a change in the group", 0, 1, 1)
		files.Add(1) // Just after a look.
		expect("after a change of a file", time.Second-time.Millisecond, 2, 1)
	})
}
