// Package testkit holds what the tests of several packages need. No product code imports it.
package testkit

import (
	"testing"
	"time"
)

// Patience bounds the wait for something that must happen. It is no measurement: it is long enough
// for a machine that is busy with other work, and only a test that fails waits it out.
const Patience = time.Minute

// Eventually waits for a condition that nothing announces, and fails the test after Patience. In a
// synctest bubble it waits in virtual time.
func Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	if !Within(Patience, holds) {
		t.Fatalf("not within %v: %s", Patience, what)
	}
}

// Within polls a condition, less often the longer it takes, and reports whether it held in time.
func Within(limit time.Duration, holds func() bool) bool {
	const firstPause, longestPause = time.Millisecond, 20 * time.Millisecond
	deadline := time.Now().Add(limit)
	for pause := firstPause; !holds(); pause = min(pause+pause/4, longestPause) {
		if !time.Now().Before(deadline) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}
