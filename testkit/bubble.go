package testkit

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// Bubble is synctest.Test, on one processor under the race detector. Go 1.26 runs all timers of a
// bubble in one context of the detector, and two that fire at the same instant on two processors
// end the process with "ThreadSanitizer: CHECK failed" (https://go.dev/issue/78156). The detector
// goes by what is synchronised, so it finds races on one processor too.
func Bubble(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if raceDetector {
		defer oneProcessor()()
	}
	synctest.Test(t, test)
}

var bubbles struct {
	sync.Mutex
	open, processors int
}

// oneProcessor holds until all who asked for it have called what it returns.
func oneProcessor() (release func()) {
	bubbles.Lock()
	defer bubbles.Unlock()
	if bubbles.open++; bubbles.open == 1 {
		bubbles.processors = runtime.GOMAXPROCS(1)
	}
	return func() {
		bubbles.Lock()
		defer bubbles.Unlock()
		if bubbles.open--; bubbles.open == 0 {
			runtime.GOMAXPROCS(bubbles.processors)
		}
	}
}
